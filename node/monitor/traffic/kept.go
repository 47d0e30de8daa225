package traffic

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/node/admin"
)

const (
	slowRequest     = 100 * time.Millisecond
	verySlowRequest = time.Second
)

// kindOf returns the series in which a request is kept, or "" if it stays only in memory. There are several, so that a
// flood of refusals, long polls or distant visitors displaces no other requests.
func kindOf(r *request) string {
	switch {
	case r.Failure != nil && r.Failure.Refused:
		return "refused"
	case r.Outcome == reqctx.Abandoned:
		return "abandoned"
	case isError(r):
		return "failed"
	case r.Duration >= verySlowRequest:
		return "slowest"
	case r.Duration >= slowRequest:
		return "slow"
	}
	return ""
}

// rememberLocked adds a request to the memory and, if it has failed or was slow, to the archive.
func (r *Recorder) rememberLocked(s *request) {
	r.recent.add(s)
	if kind := kindOf(s); kind != "" && s.Function != "" && !s.Withheld && r.Archive != nil {
		r.Archive.Add(Series{Function: s.Function, Kind: kind, Within: s.Within}, entryOf(s))
	}
}

// storedRequest has the parts of a request that an Entry has no string for.
type storedRequest struct {
	failure                          edgeproxy.RequestFailure
	status, duration, bytes, outcome string
	flags                            string // a letter for each that is set; see storedRequest.switches
}

// fields defines the format of a request in Entry.Fields.
func (s *storedRequest) fields(r *request) []*string {
	return []*string{
		&r.Path, &s.failure.Message, &r.Method, &s.status, &s.duration, &s.bytes, &s.outcome, &s.flags,
		(*string)(&r.Region), (*string)(&r.Node), (*string)(&r.Revision), &r.Placement, &r.Trigger, &r.Caller,
		&r.StoredTiming, &s.failure.Cause, &s.failure.Rule, &s.failure.Remedy, (*string)(&r.Entry), (*string)(&r.EntryNode),
	}
}

// flagLetters stand for a failure, and then for the switches in their order.
const flagLetters = "fwhrx"

func (s *storedRequest) switches(r *request) [4]*bool {
	return [...]*bool{&r.ColdStart, &r.CacheHit, &s.failure.Refused, &s.failure.Exception}
}

func entryOf(original *request) *Entry {
	r := *original
	r.StoredTiming = r.Timing()
	s := storedRequest{
		status:   strconv.Itoa(r.Status),
		duration: strconv.FormatInt(int64(r.Duration), 10),
		bytes:    strconv.FormatInt(r.Bytes, 10),
		outcome:  r.Outcome.String(),
	}
	if r.Failure != nil {
		s.failure, s.flags = *r.Failure, flagLetters[:1]
	}
	for i, isSet := range s.switches(&r) {
		if *isSet {
			s.flags += flagLetters[i+1 : i+2]
		}
	}

	fields := s.fields(&r)
	e := &Entry{Time: r.Started, Host: r.Host, ID: r.ID, Fields: make([]string, len(fields))}
	for i, field := range fields {
		e.Fields[i] = *field
	}
	return e
}

// requestOf is the inverse of entryOf. A number that cannot be read is zero.
func requestOf(series Series, e *Entry) request {
	r := request{ID: e.ID, Started: e.Time, Host: e.Host, Function: series.Function, Within: series.Within}
	var s storedRequest
	e.Assign(s.fields(&r)...)

	duration, _ := strconv.ParseInt(s.duration, 10, 64)
	r.Duration = time.Duration(duration)
	r.Status, _ = strconv.Atoi(s.status)
	r.Bytes, _ = strconv.ParseInt(s.bytes, 10, 64)
	for outcome := range reqctx.Canceled + 1 {
		if outcome.String() == s.outcome {
			r.Outcome = outcome
		}
	}
	for i, isSet := range s.switches(&r) {
		*isSet = strings.Contains(s.flags, flagLetters[i+1:i+2])
	}
	if strings.Contains(s.flags, flagLetters[:1]) {
		r.Failure = new(s.failure)
	}
	return r
}

// requestQuery selects requests from the memory and the disk of this node.
type requestQuery struct {
	filter *Filter
	last   int
	// allows reports whether the client may see a request, of which it uses only Function, Within, Host and Path.
	allows    func(*request) bool
	heartbeat func() error // may be nil
}

func (s *Service) matcher(q *requestQuery) func(*request) bool {
	return func(r *request) bool {
		// The other filters come last, or a notice would tell whether an object with some name exists.
		only := q.filter.query.Function
		return (only == "" || only == r.Function) && q.allows(r) && q.filter.matches(r, cmp.Or(r.Entry, s.cfg.Self.Region))
	}
}

// find returns the last q.last matches on the disk and as many from the memory, oldest first. If f is not nil, it receives
// all later requests until unfollow is called.
func (s *Service) find(ctx context.Context, q *requestQuery, f *follower) ([]request, *admin.Kept, error) {
	recorder, match := s.cfg.Recorder, s.matcher(q)
	recorder.flush()
	found, kept, err := recorder.Archive.Search(ctx, &ArchiveQuery{
		Search:   q.filter.query.Search,
		Function: q.filter.query.Function,
		Last:     q.last,
		Series: func(series Series) bool {
			cannotMatch := series.Kind == KindLines || (q.filter.onlyErrors && strings.HasPrefix(series.Kind, "slow"))
			return !cannotMatch && q.allows(&request{Function: series.Function, Within: series.Within})
		},
		Match:     func(series Series, e *Entry) bool { return match(new(requestOf(series, e))) },
		Heartbeat: q.heartbeat,
	})
	if err != nil {
		return nil, nil, err
	}

	// The memory comes second, so the follower gets nothing that the disk had.
	list, err := recorder.search(match, q.last, f)
	type identity struct {
		id, path string
		started  int64
	}
	inMemory := map[identity]bool{}
	for i := range list {
		inMemory[identity{list[i].ID, list[i].Path, list[i].Started.UnixNano()}] = true
	}
	list = slices.Grow(list, len(found))
	for i := range found {
		if r := requestOf(found[i].Series, &found[i].Entry); !inMemory[identity{r.ID, r.Path, r.Started.UnixNano()}] {
			list = append(list, r)
		}
	}
	sortRequests(list)
	return list, kept, err
}
