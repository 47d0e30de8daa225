package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/sandbox"
)

// guestInitTimeout limits the initialization of a guest before its memory image is taken. See startupClock.
const guestInitTimeout = 5 * time.Second

// programInitTimeout replaces guestInitTimeout for an engine, in which importing a large SDK can take 20 seconds.
const programInitTimeout = time.Minute

// startupLimit returns the time that the startup may use. The default timeout of a patient revision does not shorten it.
func (rev *revision) startupLimit() time.Duration {
	limit := guestInitTimeout
	if rev.program != nil {
		limit = programInitTimeout
	}
	if rev.timeout <= 0 || (rev.spec.Patient && rev.timeout == time.Duration(perigee.DefaultTimeout)) {
		return limit
	}
	return min(limit, rev.timeout)
}

// prepareBestImage calls prepareImage until it has a result. If optional startup work spoils the image, the guest starts
// again without that work.
func (r *Runtime) prepareBestImage(ctx context.Context, rev *revision) error {
	err := r.prepareImage(ctx, rev)
	if errors.Is(err, errPreloadDiscarded) {
		err = r.prepareImage(ctx, rev)
	}
	for rev.discardFailedStep(err) || errors.Is(err, errSeedsUnknown) {
		err = r.prepareImage(ctx, rev)
	}
	return err
}

// prepareImage initializes a guest without a request and takes a memory image, from which later instances start. For
// modules this is an optimization: if initialization fails, leaves files open or changes state that an image cannot
// capture, it is repeated for each request. Language engines require the image, because they read their program only
// once.
func (r *Runtime) prepareImage(ctx context.Context, rev *revision) error {
	ctx, clock, stop := limitStartup(ctx, rev.startupLimit())
	defer stop()

	err := rev.module.Prepare(ctx, func(ctx context.Context, i *sandbox.Instance) error {
		q := r.newStartup(rev, i, clock)
		defer q.close()
		err := q.startForImage(ctx)
		if _, restarts := errors.AsType[*restartCause](err); restarts && rev.revealsTimers && rev.searchesForTimers() {
			q.findTimer()
		}
		if err != nil || rev.program != nil {
			return err
		}

		defer func() { rev.clockPausedAt = time.Now() }()
		return q.finishModuleStartup(ctx, clock)
	})

	if errors.Is(err, sandbox.ErrMemory) && r.isMemoryMostlyTaken() { // Without an image, it would stay slow after the overload.
		return fmt.Errorf("%w: %w", errStartupStarved, err)
	}
	if err != nil && rev.program == nil {
		rev.startup, rev.httpWasmFeatures = startupResources{}, 0 // They belong to the image.
		rev.reportRestarts(ctx, err, clock.used())
	}
	return err
}

// startForImage runs the guest's startup and leaves its memory ready to be saved.
func (q *invocation) startForImage(ctx context.Context) error {
	rev := q.rev
	var output []string
	if rev.program != nil {
		q.captureOutput(&output)
	}

	ctx = q.bindContext(ctx)
	err := rev.hooks.start(ctx, q)
	if q.component != nil && rev.discardedPreload == "" {
		if rev.discardedPreload = q.component.Startup().DiscardedPreload; rev.discardedPreload != "" {
			return errPreloadDiscarded
		}
	}
	if err != nil {
		if rev.program != nil {
			err = q.startupError(q.classifyError(ctx, err, "during startup"), output)
		}
		return err
	}
	if err := q.noteResetFault(ctx); err != nil {
		return err
	}
	if err := q.discountRuntimeClockReads(); err != nil {
		return err
	}
	if err := q.countGeneratorDraws(); err != nil {
		return err
	}
	if err := q.checkStateFitsImage(); err != nil {
		return err
	}

	if rev.program != nil {
		q.reportStartupWarnings()
		if rev.runsJavaScript {
			clearFreeHeap(q.memory(), rev.linkedEngine)
		}
	}
	if rev.hooks.saveState != nil {
		return rev.hooks.saveState(q)
	}
	return nil
}

// checkStateFitsImage returns an error if the startup has left state that an image cannot hold, or that requests must
// not share.
func (q *invocation) checkStateFitsImage() error {
	if !q.wasiPreview1.Pristine() || q.exchange.Err() != nil {
		return errStartupFiles
	}
	if q.component != nil && q.component.Startup().PendingWarmUp != "" { // It would continue in every request.
		return &warmUpFault{path: q.component.Startup().PendingWarmUp, unfinished: true}
	}
	if err := q.checkTopLevelFinished(); err != nil {
		return err
	}
	return q.checkStartupRandomness()
}

// checkStartupRandomness ensures that requests restored from the guest's current state will not share random numbers.
// It returns a *restartCause if that is impossible.
func (q *invocation) checkStartupRandomness() error {
	d := q.exchange.Draws
	if d.Seed != 0 {
		q.rev.randStates = findGoRandStates(q.memory(), d.Seed)
	}
	if q.rev.mayShareStartupRandomness {
		return nil
	}
	if q.rev.program != nil {
		return q.checkProgramRandomness()
	}

	switch random := d.Others > d.Times || (d.Seed != 0 && q.rev.randStates == nil); {
	case random && d.Times > 0:
		return sharedValuesCause("draws random values and reads the time of day")
	case random:
		return sharedValuesCause("draws random values")
	case d.Times > 0:
		return sharedValuesCause("reads the time of day")
	}
	return nil
}

// discardFailedStep reports whether err comes from an optional step of the startup, which the next attempt will skip.
func (rev *revision) discardFailedStep(err error) bool {
	fault, isFault := errors.AsType[*warmUpFault](err)
	switch {
	case isFault && rev.discardedWarmUp == nil:
		rev.discardedWarmUp = fault
	case errors.Is(err, errSettlingDiscarded):
		rev.discardedSettling = true
	default:
		return false
	}
	return true
}

// errPreloadDiscarded means that a program has to be started again, without its optional startup work.
var errPreloadDiscarded = errors.New("the program discarded its startup")

// warmUpFault means that a guest has to be started again, without its warm-up requests.
type warmUpFault struct {
	path       string // the path of the request that caused the fault, or "" if it is unknown
	unfinished bool   // true if the request did not finish, and false if it drew random values
	cause      string // replaces both explanations for a compiled guest
}

func (f *warmUpFault) Error() string {
	request := "the warm-up request"
	if f.path != "" {
		request += " GET " + f.path
	}
	cause := "generates random values, which all requests would share: choose a path that generates none"
	if f.unfinished {
		cause = "does not finish during startup, which waits at most 2 s for timers: choose a path that waits less"
	}
	return "the setting warm is ignored because " + request + " " + cmp.Or(f.cause, cause)
}

// checkProgramRandomness looks for random values in the memory image of a program. Libraries seed their id generators
// on first use, so the image must not contain a warm-up request that drew any. For top-level code, see ownstartup.go.
func (q *invocation) checkProgramRandomness() error {
	startup := q.component.Startup()
	if startup.RandomWarmUp {
		return &warmUpFault{path: startup.RandomWarmUpPath}
	}

	if fault := q.rev.discardedWarmUp; fault != nil && !fault.unfinished {
		warning := fault.Error()
		if !q.rev.keepsInstances() {
			warning += `, or accept shared values with isolation = "image"`
		}
		q.addStartupWarnings([]string{warning})
	}
	q.rev.topLevelDraws = startup.TopLevel
	q.warnOfSharedNumbers()
	return nil
}

// reportStartupWarnings reports the warnings of a program.
func (q *invocation) reportStartupWarnings() {
	warnings := q.component.Startup().Warnings
	if fault := q.rev.discardedWarmUp; fault != nil && fault.unfinished {
		warnings = append([]string{fault.Error()}, warnings...)
	}
	q.addStartupWarnings(warnings)
}

// addStartupWarnings logs warnings, and adds them to the result of StartWarning.
func (q *invocation) addStartupWarnings(warnings []string) {
	for _, warning := range warnings {
		q.exchange.Log.Line(slog.LevelWarn, []byte(warning))
		q.rev.noteWarning(warning)
	}
}

// warn logs a warning about a startup that has ended, and adds it to the result of StartWarning.
func (rev *revision) warn(warning string) {
	rev.logWarning(warning)
	rev.noteWarning(warning)
}

func (rev *revision) logWarning(warning string) {
	log := abi.NewLog(rev.logger, rev.logRate, new(atomic.Int64))
	log.Secrets = rev.spec.Secrets
	log.Tag("", rev.onLogLine)
	log.Line(slog.LevelWarn, []byte(warning))
}

func (rev *revision) noteWarning(warning string) {
	if !strings.Contains(rev.startupWarning, warning) { // A revision may be prepared more than once.
		rev.startupWarning = strings.TrimPrefix(rev.startupWarning+"; "+warning, "; ")
	}
}

// StartWarning returns a warning about the startup of a loaded revision for its author, or "".
func (r *Runtime) StartWarning(id perigee.RevisionID) string {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if rev := r.revisions[id]; rev != nil {
		return rev.startupWarning
	}
	return ""
}

// discardWriter is the response writer during initialization, when there is no client.
type discardWriter struct{}

func (discardWriter) Header() http.Header         { return http.Header{} }
func (discardWriter) Write(p []byte) (int, error) { return len(p), nil }
func (discardWriter) WriteHeader(int)             {}
