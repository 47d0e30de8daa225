package main

import (
	"os"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/need"
)

// TestTestingGuideCommandsGiveDocumentedOutput follows the page's first section. The reader is logged in to another cluster.
func TestTestingGuideCommandsGiveDocumentedOutput(t *testing.T) {
	need.Long(t)
	need.Tool(t, "node")
	t.Parallel()
	page, err := os.ReadFile("../../docs/write/testing-and-debugging.md")
	if err != nil {
		t.Fatal(err)
	}
	r := newGuideReader(t)
	for _, block := range guideBlockPattern.FindAllStringSubmatch(strings.Split(string(page), "\n## ")[1], -1) {
		if paragraph, language, body := block[1], block[2], block[3]; language == "sh" {
			r.runBlock(body)
		} else {
			r.save(guideFilePattern.FindStringSubmatch(paragraph)[1], body)
		}
	}
	if !strings.Contains(r.transcript, "perigee dev -- ") {
		t.Error("the guide has run no tests")
	}
}
