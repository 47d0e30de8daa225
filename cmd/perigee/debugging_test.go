package main

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/need"
)

// TestDebuggingGuideCommandsGiveDocumentedOutput follows the second half of the page, as the test of the deployment guide
// does. ID stands for the request that the last `perigee tail` has listed.
func TestDebuggingGuideCommandsGiveDocumentedOutput(t *testing.T) {
	need.Long(t)
	t.Parallel()
	page, err := os.ReadFile("../../docs/write/testing-and-debugging.md")
	if err != nil {
		t.Fatal(err)
	}
	_, text, _ := strings.Cut(string(page), "## Find out why a request is slow")
	r, id := newGuideReader(t), ""
	for _, block := range guideBlockPattern.FindAllStringSubmatch(text, -1) {
		switch paragraph, language, body := block[1], block[2], block[3]; language {
		case "js":
			r.save(guideFilePattern.FindStringSubmatch(paragraph)[1], body)
		case "sh":
			for line := range strings.Lines(body) {
				if command, comment, _ := strings.Cut(line, "# "); strings.Contains(command, "--no-follow") {
					id = regexp.MustCompile(`\b[0-9a-f]{16}\b`).FindString(r.expect(command, strings.TrimSpace(comment), r.env))
				} else {
					r.runBlock(strings.Replace(line, "--id ID", "--id "+id, 1))
				}
			}
		}
	}
	if id == "" {
		t.Error("the guide has looked up no request")
	}
}
