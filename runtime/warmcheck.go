package runtime

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// A warm-up request can seed a generator without a call that looks random: from the monotonic clock, from the seed of Rust's
// hash maps, or from Go's own generator. The requests are therefore repeated on throwaway instances, and compared.

const (
	maxComparedBytes = 1 << 20

	// repeatsOfFrozenWord is how often a word must recur from the image, so that a coin toss rarely passes for frozen.
	repeatsOfFrozenWord = 12
)

// warmUpResult is what a warm-up request, or a repetition of one, has done.
type warmUpResult struct {
	path           string
	words          []string // of the response
	monotonicReads int
}

// checkWarmUps returns a fault if the warm-up requests in a module's image make later requests repeat random values. A
// repetition that fails proves nothing. mapCode gives a revision a module without an image.
func (r *Runtime) checkWarmUps(ctx context.Context, rev *revision, mapCode func(*revision) error) *warmUpFault {
	warmUps := rev.warmUps
	rev.warmUps = nil
	if rev.mayShareStartupRandomness {
		return nil
	}

	for _, first := range warmUps {
		again, ok := r.repeatWarmUp(ctx, rev, first.path)
		if !ok {
			continue
		}

		// A handler that times itself reads the clock in every request. Go's scheduler reads it irregularly.
		if again.monotonicReads < first.monotonicReads && rev.randStates == nil {
			return &warmUpFault{path: first.path, cause: "takes a seed or a deadline from the monotonic clock" + sharingRemedy}
		}

		frozen := r.frozenWords(ctx, rev, again, changedWords(first.words, again.words))
		if len(frozen) == 0 {
			continue
		}
		if fault := r.explainFrozenWords(ctx, rev, again, frozen, mapCode); fault != nil {
			return fault
		}
	}
	return nil
}

// changedWords returns the positions at which later differs from first. A mere change of order, as from a hash map, does
// not count.
func changedWords(first, later []string) (positions []int) {
	if slices.Equal(slices.Sorted(slices.Values(first)), slices.Sorted(slices.Values(later))) {
		return nil
	}
	for i := range later {
		if wordAt(first, i) != later[i] {
			positions = append(positions, i)
		}
	}
	return positions
}

func wordAt(words []string, i int) string {
	if i >= len(words) {
		return ""
	}
	return words[i]
}

// frozenWords returns those of the positions at which a revision always responds as in sample.
func (r *Runtime) frozenWords(ctx context.Context, rev *revision, sample warmUpResult, positions []int) []int {
	positions = slices.Clone(positions)
	for n := 0; n < repeatsOfFrozenWord && len(positions) > 0; n++ {
		next, ok := r.repeatWarmUp(ctx, rev, sample.path)
		if !ok {
			return nil
		}
		positions = slices.DeleteFunc(positions, func(i int) bool { return wordAt(next.words, i) != wordAt(sample.words, i) })
	}
	return positions
}

// explainFrozenWords tells random words from those of a counter or a cache, which all cold starts agree on. It returns a
// fault if the warm-up has frozen them, and warns if the startup itself has.
func (r *Runtime) explainFrozenWords(ctx context.Context, rev *revision, warm warmUpResult, frozen []int, mapCode func(*revision) error) *warmUpFault {
	path := warm.path
	spec := rev.spec
	spec.private, spec.Warm = true, nil
	cold := r.newRevision(rev.id, spec, rev.compileRecord)
	if mapCode(cold) != nil {
		return nil
	}
	defer cold.unref()

	a, ok := r.repeatWarmUp(ctx, cold, path)
	b, okToo := r.repeatWarmUp(ctx, cold, path)
	random := slices.DeleteFunc(frozen, func(i int) bool {
		word, coldA, coldB := wordAt(warm.words, i), wordAt(a.words, i), wordAt(b.words, i)
		switch {
		case coldA == coldB:
			return true
		case rev.randStates != nil: // Go's collector runs by the clock, so a small count or duration varies without a generator.
			return isSmallNumber(word)
		}
		timesItself := warm.monotonicReads >= 2
		return timesItself && isShorterDuration(word, coldA, coldB)
	})
	if !ok || !okToo || len(random) == 0 {
		return nil
	}

	if r.prepareBestImage(ctx, cold) == nil {
		sample, ok := r.repeatWarmUp(ctx, cold, path)
		if ok && len(r.frozenWords(ctx, cold, sample, random)) > 0 {
			rev.warn(fmt.Sprintf(`every request for GET %s gets the same random value, from a generator that the startup has seeded: `+
				`seed it in the handler, or set isolation = "fresh"`, path))
			return nil
		}
	}
	return &warmUpFault{path: path, cause: "seeds a random number generator" + sharingRemedy}
}

// isShorterDuration reports whether a word looks like a response time that the warm-up has cut, such as 0ms after 12ms
// and 14ms. It recurs only because it is rounded.
func isShorterDuration(warm string, cold ...string) bool {
	short, _ := parseMeasurement(warm)
	return isSmallNumber(warm) && !slices.ContainsFunc(cold, func(word string) bool {
		long, err := parseMeasurement(word)
		return err != nil || long < short
	})
}

// isSmallNumber reports whether a word may be a measurement that recurs. A larger one of any unit does not.
func isSmallNumber(word string) bool {
	const maxRecurring = 99

	n, err := parseMeasurement(word)
	return err == nil && n <= maxRecurring
}

// parseMeasurement reads a number, and ignores a unit of time.
func parseMeasurement(word string) (int, error) {
	return strconv.Atoi(strings.TrimRight(word, "mµus"))
}

// repeatWarmUp sends a warm-up request to a throwaway instance, and reports whether it succeeded.
func (r *Runtime) repeatWarmUp(ctx context.Context, rev *revision, path string) (_ warmUpResult, ok bool) {
	i, err := rev.module.NewForStartup()
	if err != nil {
		return warmUpResult{}, false
	}
	defer i.End(false)
	ctx, clock, stop := limitStartup(ctx, guestInitTimeout)
	defer stop()

	answer := newAnswerRecorder()
	q := newInvocation(r, rev, i, answer, newWarmUpRequest(path))
	defer q.close()
	q.exchange.Log.Mute()
	q.goOffline(clock)

	err = q.run(hiddenDeadline{ctx}, q.offline)
	return warmUpResult{path, answer.words(), q.monotonicReads()}, err == nil
}

func (q *invocation) monotonicReads() int {
	if q.component != nil {
		return q.component.MonotonicReads()
	}
	return q.wasiPreview1.MonotonicReads()
}

// discardImage closes the module and forgets what belongs to its image. The next start skips the warm-up requests.
func (rev *revision) discardImage(fault *warmUpFault) {
	rev.module.Close()
	rev.startup, rev.httpWasmFeatures = startupResources{}, 0
	rev.discardedWarmUp, rev.startupWarning = fault, ""
}

// answerRecorder keeps the headers of a response and the beginning of its body.
type answerRecorder struct {
	header http.Header
	text   bytes.Buffer
}

func newAnswerRecorder() *answerRecorder { return &answerRecorder{header: http.Header{}} }

func (a *answerRecorder) Header() http.Header { return a.header }

func (a *answerRecorder) WriteHeader(status int) {
	fmt.Fprintln(&a.text, status)
	_ = a.header.WriteSubset(&a.text, map[string]bool{"Content-Length": true}) // a buffer does not fail
}

func (a *answerRecorder) Write(p []byte) (int, error) {
	a.text.Write(p[:min(len(p), max(maxComparedBytes-a.text.Len(), 0))])
	return len(p), nil
}

// words splits the response, so that a value that differs in each request cannot hide one that does not.
func (a *answerRecorder) words() []string {
	return strings.FieldsFunc(a.text.String(), func(r rune) bool { return r <= unicode.MaxASCII && !unicode.IsLetter(r) && !unicode.IsDigit(r) })
}
