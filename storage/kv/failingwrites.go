package kv

import (
	"bytes"
	"io"
	"net/http"
	"strings"

	"github.com/perigee-edge/perigee/storage/group"
)

// recordWrite notes the outcome of a write for `perigee status`. It replaces the body of a failure, which it reads.
func (s *Service) recordWrite(function, bucket string, r *http.Request, resp *http.Response) {
	store := group.StoreName{Function: function, Kind: "bucket", Name: bucket}
	if bucket == Messages {
		store.Kind, store.Name = "queues", ""
	}

	switch {
	case resp.StatusCode >= http.StatusInternalServerError:
		text, _ := io.ReadAll(resp.Body) // it is only a message
		resp.Body.Close()
		resp.Body = io.NopCloser(bytes.NewReader(text))
		s.groups.WriteOutcomes().Record(r.Context(), store, group.Errorf(resp.StatusCode, "%s", strings.TrimSpace(string(text))))
	case resp.StatusCode < http.StatusMultipleChoices && r.Method != http.MethodDelete: // even a full store accepts deletions
		s.groups.WriteOutcomes().Record(r.Context(), store, nil)
	}
}
