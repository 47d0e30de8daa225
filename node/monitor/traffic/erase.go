package traffic

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"os"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/runtime"
)

var eraseMethod = peercall.Method[url.Values, int]{Route: "POST /erase-logs", Timeout: 5 * time.Minute}

// ServeErase handles POST /v1/erase-logs.
func (s *Service) ServeErase(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	function := query.Get("function")
	search, err := admin.ParseSearch(query)
	switch {
	case err != nil:
		writeError(w, http.StatusBadRequest, err)
		return
	case function == "" && search.Host == "":
		writeError(w, http.StatusBadRequest, errors.New("name the function or the host whose records are to be erased"))
		return
	case function != "" && s.cfg.View().Desired.Functions[function] == nil:
		writeError(w, http.StatusNotFound, unknownFunctionError(function))
		return
	case !s.checkAccess(w, r, function):
		return
	}

	query.Set("key", string(s.cfg.KeyOf(r)))
	var results []admin.LogErasure
	for a := range peercall.AskAllPatiently(r.Context(), s.cfg.Members(), func(ctx context.Context, p *perigee.Peer) (int, error) {
		return eraseMethod.Call(ctx, s.caller(), p.ID, query, s.serveNodeErase)
	}) {
		result := admin.LogErasure{Node: a.From.ID, Records: a.Reply}
		if a.Err != nil {
			result.Error = printable(a.Err.Error())
		}
		results = append(results, result)
	}
	slices.SortFunc(results, func(a, b admin.LogErasure) int { return cmp.Compare(a.Node, b.Node) })
	peercall.WriteJSON(w, http.StatusOK, results)
}

// serveNodeErase erases records from this node's memory and disk, and returns the number of the latter.
func (s *Service) serveNodeErase(ctx context.Context, _ perigee.NodeClaims, query url.Values) (int, error) {
	search, err := admin.ParseSearch(query)
	if err != nil {
		return 0, err
	}
	visible, err := s.scope(ctx, perigee.KeyID(query.Get("key")))
	if err != nil {
		return 0, err
	}
	if s.cfg.Upgrading() {
		return 0, errors.New("the previous process is still finishing its requests after an upgrade")
	}
	only := query.Get("function")
	selected := func(function string) bool { return (only == "" || only == function) && visible(function) }

	r := s.cfg.Recorder
	r.flush()
	r.mu.Lock()
	r.recent.retain(func(r *request) bool { return !selected(r.Function) || !matchesSearch(r, &search) })
	for function := range r.uncaught { // an exception has no host
		if selected(function) && (only != "" || s.servesHost(function, search.Host)) {
			delete(r.uncaught, function)
		}
	}
	r.mu.Unlock()

	s.forgetLines(func(l *runtime.Line) bool {
		return selected(l.Function) && search.Matches(l.Time, l.Host, l.Request, l.Text)
	})
	return r.Archive.erase(selected, &search)
}

func (s *Service) servesHost(function, host string) bool {
	for fn := range s.cfg.View().Desired.At(host) {
		if fn.Name == function {
			return true
		}
	}
	return false
}

// erase rewrites the segments of the selected functions without the entries that match, and returns their number.
func (a *Archive) erase(selected func(function string) bool, search *admin.Search) (erased int, err error) {
	if a == nil {
		return 0, nil
	}

	a.flush()
	segments, err := a.segmentsOf("")
	for _, g := range segments {
		if selected(g.Function) {
			n, failure := a.eraseFrom(g.path, search)
			erased, err = erased+n, cmp.Or(err, ignoreMissing(failure))
		}
	}
	return erased, err
}

func (a *Archive) eraseFrom(path string, search *admin.Search) (erased int, err error) {
	a.diskMu.Lock()
	defer a.diskMu.Unlock()
	if a.cfg.HandedOver() {
		return 0, peercall.ErrRestarts
	}
	content, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}

	var rest []byte
	eachEntry(content, func(e *Entry) {
		if e.matches(search) {
			erased++
		} else {
			rest = e.appendTo(rest)
		}
	})
	switch len(rest) {
	case len(content): // there is no damaged end either, in which a match could remain
		return 0, nil
	case 0:
		return erased, os.Remove(path)
	}
	return erased, osfile.WriteSync(path, rest)
}
