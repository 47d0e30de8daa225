package runtime_test

import (
	"bytes"
	"errors"
	"fmt"
	"hash/fnv"
	"mime/multipart"
	"net/http/httptest"
	"testing"
	"testing/fstest"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime"
)

func TestTempDirIsEmptyForEachRequest(t *testing.T) {
	r := open(t, runtime.Config{})
	files := fstest.MapFS{"a.txt": {Data: []byte("a")}}
	if err := r.Load(t.Context(), "f", runtime.Spec{Function: "f", Wasm: testguest(t), Files: files}); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		w, u, err := invoke(t, r, "f", get("/temp"))
		if err != nil || w.Body.Len() > 0 || u.Start == runtime.StartFresh {
			t.Errorf("%s, %+v, %v", w.Body, u, err)
		}
	}
}

// net/http stores a large uploaded file in a temporary file.
func TestUploadedTempFilesCountAsGuestMemory(t *testing.T) {
	r := open(t, runtime.Config{})
	files := fstest.MapFS{"a.txt": {Data: []byte("a")}}
	file := bytes.Repeat([]byte("0123456789"), 2<<20)
	sum := fnv.New64()
	sum.Write(file)
	var form bytes.Buffer
	m := multipart.NewWriter(&form)
	part, _ := m.CreateFormFile("file", "large")
	_, _ = part.Write(file)
	m.Close()
	for _, memory := range []perigee.Bytes{64 * perigee.MiB, 16 * perigee.MiB} {
		err := r.Reload(t.Context(), "f", runtime.Spec{Function: "f", Wasm: testguest(t), Files: files, Limits: perigee.Limits{Memory: memory}})
		if err != nil {
			t.Fatal(err)
		}
		req := httptest.NewRequest("POST", "/form", bytes.NewReader(form.Bytes()))
		req.Header.Set("Content-Type", m.FormDataContentType())
		w, _, err := invoke(t, r, "f", req)
		whole := err == nil && w.Body.String() == fmt.Sprint("large ", len(file), " true ", sum.Sum64(), " <nil>")
		if whole != (memory > 16*perigee.MiB) {
			t.Errorf("20 MiB with %s of memory: %.200s, %v", memory, w.Body, err)
		}
		if guest := (*runtime.GuestError)(nil); err != nil && !errors.As(err, &guest) {
			t.Error(err)
		}
	}
}
