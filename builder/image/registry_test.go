package image_test

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/imagetest"
)

// refusing returns a registry's image, and the status with which requests of one method for a manifest fail, if not 0.
func refusing(t *testing.T, method string) (string, *atomic.Int32) {
	status := new(atomic.Int32)
	return imagetest.PushBehind(t, forArch(t, "amd64"), func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if status.Load() != 0 && r.Method == method && strings.Contains(r.URL.Path, "/manifests/") {
				w.WriteHeader(int(status.Load()))
				return
			}
			next.ServeHTTP(w, r)
		})
	}), status
}

func TestCachedImageCostsNoPullUntilItsTagMoves(t *testing.T) {
	a := newAuthor(t)
	a.Nodes = []perigee.ContainerSupport{{Arch: "amd64"}}
	reference, status := refusing(t, http.MethodGet)
	first := a.pack(reference, "")

	status.Store(http.StatusTooManyRequests)
	a.Nodes = append(a.Nodes, perigee.ContainerSupport{Arch: "amd64", MaxImage: perigee.MiB})
	if again := a.pack(reference, ""); again.Digest != first.Digest {
		t.Errorf("got %v, want %v", again.images, first.images)
	}

	ref, err := name.ParseReference(reference)
	must(t, err)
	must(t, remote.Push(ref, forArch(t, "arm64")))
	a.refuses(reference, "", "limit on pulls is reached: run `docker login "+ref.Context().RegistryStr())
	status.Store(0)
	a.refuses(reference, "", "it is for linux/arm64")
}

func TestRegistryWithoutHEADIsPulled(t *testing.T) {
	a := newAuthor(t)
	reference, status := refusing(t, http.MethodHead)
	status.Store(http.StatusMethodNotAllowed)
	if first, second := a.pack(reference, ""), a.pack(reference, ""); first.Digest != second.Digest {
		t.Errorf("got %v, then %v", first.images, second.images)
	}
}

func TestMissingCredentialHelperStopsOnlyPrivatePulls(t *testing.T) {
	a := newAuthor(t)
	public, _ := refusing(t, http.MethodGet)
	private, status := refusing(t, http.MethodGet)
	status.Store(http.StatusForbidden)

	writeFile(t, filepath.Join(os.Getenv("DOCKER_CONFIG"), "config.json"), `{"credsStore": "uninstalled"}`)
	a.pack(public, "")
	a.refuses(private, "", "correct credsStore")
}
