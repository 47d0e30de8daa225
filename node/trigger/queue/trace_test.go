package queue

import (
	"net/http"
	"reflect"
	"testing"

	"github.com/perigee-edge/perigee/internal/reqctx/tracing"
	"github.com/perigee-edge/perigee/storage/queueformat"
)

func TestBatchContinuesOneTraceAndLinksTheOthers(t *testing.T) {
	a := &tracing.Parent{Trace: [16]byte{1}, Span: [8]byte{1}, State: []string{"user=anna"}}
	b := &tracing.Parent{Trace: [16]byte{2}, Span: [8]byte{2}}
	var batch []storedMessage
	for _, sender := range []*tracing.Parent{nil, a, b, a, b} {
		batch = append(batch, storedMessage{Message: &queueformat.Message{Header: withTrace(tracing.With(t.Context(), sender), nil)}})
	}

	header := http.Header{}
	links := tracing.Links(traceBatch(t.Context(), header, batch))
	if !reflect.DeepEqual(tracing.FromHeader(header), a.WithoutState()) || !reflect.DeepEqual(links, []*tracing.Parent{b}) {
		t.Errorf("the batch has the header %v and the links %v", header, links)
	}
}
