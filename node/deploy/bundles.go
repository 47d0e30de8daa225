package deploy

import (
	"io"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/control"
)

// BundleHandler serves bundles to peers and takes those of deploys and moves, on the control connection.
// All but the GETs begin with the record frames of the revision and of the pointer that is to be in force:
//
//	GET  /bundles/{function}/{revision}/slices/{slice}  a sealed slice of the archive (package digest)
//	GET  /bundles/{function}/{revision}/slices          the slices that are here so far, and others as they
//	                                                    come: their numbers, of 4 bytes, big endian
//	GET  /bundles/engines/{digest}        an engine that runs functions which are given as source
//	POST /bundles/offer                   would this node take it? -> "send", or "have": its bytes are here
//	POST /bundles                         and the archive, unless it is here: store, admit, load, and ask the
//	                                      function something -> the DeployEvent of its answer, if it was asked
//	POST /bundles/fetch/{node}            fetch it from that node, admit
//
// Both sides apply the hard rules: a node outside a function's residency neither asks nor is served.
func (d *Deployer) BundleHandler(errand func(http.Handler) http.Handler) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /bundles/{function}/{revision}/slices/{slice}", d.rep.ServeSlice)
	mux.HandleFunc("GET /bundles/{function}/{revision}/slices", d.rep.ServeList)
	mux.HandleFunc("GET /bundles/engines/{digest}", d.rep.ServeEngine)
	mux.HandleFunc("POST /bundles/offer", d.serveOffer)
	mux.Handle("POST /bundles", errand(http.HandlerFunc(d.serveTake)))
	mux.Handle("POST /bundles/fetch/{node}", errand(http.HandlerFunc(d.serveFetch)))
	return mux
}

// the answers to an offer
const (
	offerSend = "send"
	offerHave = "have"
)

func (d *Deployer) serveOffer(w http.ResponseWriter, r *http.Request) {
	fn, _, ok := d.arriving(w, r)
	if !ok {
		return
	}
	answer := offerSend
	if d.store.Has(fn.Live.Bundle) {
		answer = offerHave
	}
	io.WriteString(w, answer)
}

func (d *Deployer) serveTake(w http.ResponseWriter, r *http.Request) {
	fn, archive, ok := d.arriving(w, r)
	if !ok {
		return
	}
	answered, err := d.take(r.Context(), fn, archive)
	if err != nil || answered == nil {
		setStartOutput(w.Header(), err)
		control.Done(w, control.OrRestarts(r.Context(), err))
		return
	}
	control.WriteJSON(w, http.StatusOK, answered)
}

func (d *Deployer) serveFetch(w http.ResponseWriter, r *http.Request) {
	from := perigee.NodeID(r.PathValue("node"))
	if from == d.self || perigee.CheckLabel(string(from)) != nil {
		http.Error(w, "invalid source node: expected the ID of another node", http.StatusBadRequest)
		return
	}
	if fn, _, ok := d.arriving(w, r); ok {
		control.Done(w, control.OrRestarts(r.Context(), d.copyFrom(r.Context(), fn, from)))
	}
}

// arriving reads the frames that a request begins with. It returns the rest of the body, or answers
// why this node does not take it.
func (d *Deployer) arriving(w http.ResponseWriter, r *http.Request) (*perigee.Function, io.Reader, bool) {
	body := control.PacedReader(w, r, time.Now().Add(Timeout))
	var records [2][]byte
	for i := range records {
		var err error
		if records[i], err = admin.ReadFrame(body); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return nil, nil, false
		}
	}
	fn, err := d.eligible(r.Context(), records[0], records[1])
	if err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return nil, nil, false
	}
	return fn, body, true
}
