package blob_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/blob"
	"github.com/perigee-edge/perigee/storage/group"
)

func TestOtherFunctionUsesAStoreOnlyWhileItsOwnerConsents(t *testing.T) {
	t.Parallel()
	w := newWorld(t, perigee.BlobStore{AllowedFunctions: &[]string{"thumbs-*"}}, nil, "fra", "ams", "iad")
	borrower := func(name, store, owner string) *perigee.Manifest {
		return &perigee.Manifest{Name: name, Blobs: map[string]perigee.BlobStore{store: {Function: owner}}}
	}
	// expect sends a request as a guest, and asks whether a deploy to the same node would be accepted.
	expect := func(m *perigee.Manifest, node perigee.NodeID, method, body string, status int, text string) {
		t.Helper()
		for store := range m.Blobs {
			resp, err := w.node(node).Transport(m).RoundTrip(httptest.NewRequest(method, "http://"+store+blob.HostSuffix+"/a", strings.NewReader(body)))
			w.must(err)
			got, err := io.ReadAll(resp.Body)
			resp.Body.Close()
			if err != nil || resp.StatusCode != status || !strings.Contains(string(got), text) {
				t.Errorf("%s of %s on %s: %d %q, %v; want %d %q", method, m.Name, node, resp.StatusCode, got, err, status, text)
			}
		}
		err := group.CheckDeployedStores(w.View(), m, []perigee.NodeID{node})
		if (err == nil) != (status == http.StatusOK) || (err != nil && !strings.Contains(err.Error(), text)) {
			t.Errorf("a deploy of %s to %s: %v", m.Name, node, err)
		}
	}
	thumbs := borrower("thumbs-a", "files", w.function)
	if thumbs.KeepsState() {
		t.Error("a function that only binds a store would get replicas of its own")
	}
	expect(thumbs, "ams", "PUT", "shared", 200, `"size":6`)
	guest{t, w, "fra"}.want("GET", "/a", "", 200, "shared")
	expect(thumbs, "iad", "GET", "", 403, "may not be used on iad")
	expect(borrower("blog", "files", w.function), "fra", "GET", "", 403, `add "blog" to blob.files.allowed_functions`)
	expect(borrower("thumbs-a", "other", w.function), "fra", "GET", "", 400, "owns no blob store other")
	expect(borrower("thumbs-a", "files", "gone"), "fra", "GET", "", 400, "not deployed")

	renamed := perigee.BlobStore{StoredAs: "files", AllowedFunctions: &[]string{"thumbs-a"}}
	w.deploy(w.revised(func(m *perigee.Manifest) { m.Blobs = map[string]perigee.BlobStore{"photos": renamed} }))
	expect(thumbs, "fra", "GET", "", 200, "shared")
	expect(borrower("thumbs-a", "photos", w.function), "fra", "GET", "", 200, "shared")

	w.deploy(w.revised(func(m *perigee.Manifest) { m.Blobs["photos"] = perigee.BlobStore{StoredAs: "files"} }))
	expect(thumbs, "fra", "GET", "", 403, "allowed_functions")
}

func TestStoreOfAnotherFunctionIsNeitherServedToOperatorsNorPassedOn(t *testing.T) {
	t.Parallel()
	w := newWorld(t, perigee.BlobStore{}, nil, "fra")
	w.deploy(w.revised(func(m *perigee.Manifest) { m.Blobs["shared"] = perigee.BlobStore{Function: "owner"} }))
	resp := w.node("fra").Do(w.function, "shared", httptest.NewRequest("GET", "/a", nil))
	text, _ := io.ReadAll(resp.Body) // it is in memory
	moved := w.node("fra").Move(t.Context(), w.function, "shared", "", blob.MoveOptions{})
	for _, got := range []string{string(text), fmt.Sprint(moved)} {
		if !strings.Contains(got, "belongs to owner") {
			t.Errorf("the operator got %q", got)
		}
	}
	third := &perigee.Manifest{Name: "third", Blobs: map[string]perigee.BlobStore{"shared": {Function: w.function}}}
	if err := group.CheckDeployedStores(w.View(), third, nil); !strings.Contains(fmt.Sprint(err), "owns no blob store") {
		t.Errorf("a third function got %v", err)
	}
	if _, err := w.node("fra").Open(w.function, "shared", nil).Head(t.Context(), "a"); !strings.Contains(fmt.Sprint(err), "has no blob store") {
		t.Errorf("the function has a store of its own: %v", err)
	}
}
