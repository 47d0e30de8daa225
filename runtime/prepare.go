package runtime

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime/sandbox"
)

// prepareTime bounds the start of a guest that is to become an image.
const prepareTime = 5 * time.Second

// programPrepareTime replaces prepareTime for an engine, which may have to parse megabytes of a framework on a busy node.
const programPrepareTime = 30 * time.Second

// prepare lets a guest start, without a request, and makes an image of it: from then on instances begin
// where it ended. It is an improvement only. A guest whose start fails, leaves files open, or changes
// what can't be copied, is started for each request as it would be without. An engine needs the image: it reads its
// program once.
func (r *Runtime) prepare(ctx context.Context, rev *revision) error {
	limit := prepareTime
	if rev.source != nil {
		limit = programPrepareTime
	}
	if rev.timeout > 0 {
		limit = min(limit, rev.timeout)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	err := rev.module.Prepare(ctx, func(ctx context.Context, i *sandbox.Instance) error {
		q := newRequest(r, rev, i, nobody{}, &http.Request{Method: http.MethodGet, URL: &url.URL{Path: "/"}})
		defer q.close()
		q.prepares = true
		var said []string
		if rev.source != nil {
			q.hear(&said)
		}
		ctx = q.bind(ctx)
		if err := rev.program.start(ctx, q); err != nil {
			if rev.source != nil {
				err = q.unstarted(q.diagnose(ctx, err, "while it started"), said)
			}
			return err
		}
		if !q.system.Pristine() || q.exchange.Err() != nil {
			return errors.New("it left files open")
		}
		if err := q.unrelated(); err != nil {
			return err
		}
		if rev.program.keep != nil {
			return rev.program.keep(q)
		}
		return nil
	})
	if errors.Is(err, errDrawn) {
		rev.logger.Warn("guest starts anew for each request, which takes milliseconds", "err", err)
	} else if err != nil {
		rev.logger.Debug("guest starts anew for each request", "err", err)
	}
	return err
}

// errDrawn says why there is no image of a guest: what its libraries made of what it took would be the same in all
// requests, and it would be ids, keys and seeds.
var errDrawn = errors.New("while it started it took random bytes or the time of day; isolation = \"image\" has all requests share what it made of them")

// unrelated sees to it that requests which continue from the guest as it is have no random numbers in common, or
// returns errDrawn.
func (q *request) unrelated() error {
	if q.rev.repeats {
		return nil
	}
	if q.rev.source != nil {
		return q.checkProgramDraws()
	}
	d := q.exchange.Draws
	if d.Seed != 0 {
		q.rev.seeds = findGoSeeds(q.memory(), d.Seed)
	}
	if d.Others > 0 || d.Seed != 0 && q.rev.seeds == nil {
		return errDrawn
	}
	return nil
}

// errWarmUpDrawn means that a program has to be started again, without its warm-up request.
var errWarmUpDrawn = errors.New("warm is ignored because its request draws random values, which all requests would share: choose a path that draws none")

const topLevelDrawn = "top-level code draws random values, which all requests share: generate ids and keys inside the handler"

// checkProgramDraws looks for random values in the image of a program. Libraries seed their id generators on first use,
// so the image must not contain a warm-up request that drew any. Top-level code cannot be left out, and starting an
// engine for each request would take too long, so values drawn there only cause a warning.
func (q *request) checkProgramDraws() error {
	startup := q.component.Startup()
	if startup.RandomWarmUp {
		return errWarmUpDrawn
	}
	var warnings []string
	if q.rev.skipWarmUp {
		warnings = append(warnings, errWarmUpDrawn.Error())
	}
	if startup.RandomTopLevel {
		warnings = append(warnings, topLevelDrawn)
	}
	if warnings != nil {
		q.rev.warning = strings.Join(warnings, "; ") + `, or accept shared values with isolation = "image"`
		q.exchange.Log.Line(slog.LevelWarn, []byte(q.rev.warning))
	}
	return nil
}

// StartWarning returns a warning about the startup of a loaded revision for its author, or "".
func (r *Runtime) StartWarning(id perigee.RevisionID) string {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if rev := r.revs[id]; rev != nil {
		return rev.warning
	}
	return ""
}

// nobody is the client of a guest that starts.
type nobody struct{}

func (nobody) Header() http.Header         { return http.Header{} }
func (nobody) Write(p []byte) (int, error) { return len(p), nil }
func (nobody) WriteHeader(int)             {}
