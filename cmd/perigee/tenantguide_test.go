package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/need"
)

// tenantGuideFilePattern finds the path of the file at the end of a paragraph.
var tenantGuideFilePattern = regexp.MustCompile("`([\\w./]+)`:$")

// TestTenantGuideCommandsGiveDocumentedOutput follows docs/data/tenants.md in a copy of examples/sites, with the conventions of
// TestDeploymentGuideCommandsGiveDocumentedOutput. It leaves out the fragments in Go and Python. It does not run in parallel,
// because on a busy machine a new database stops waiting for the cell near its creator.
func TestTenantGuideCommandsGiveDocumentedOutput(t *testing.T) {
	need.Long(t)
	need.Tool(t, "curl")
	text, err := os.ReadFile("../../docs/data/tenants.md")
	if err != nil {
		t.Fatal(err)
	}
	r := &tenantGuideReader{guideReader: newLocalGuideReader(t), ports: strings.NewReplacer()}
	if err := os.CopyFS(r.dir, os.DirFS("../../examples/sites")); err != nil {
		t.Fatal(err)
	}

	for _, block := range guideBlockPattern.FindAllStringSubmatch(string(text), -1) {
		switch paragraph, language, body := block[1], block[2], block[3]; language {
		case "", "go", "python":
		case "sh":
			r.run(body)
		default:
			r.addToFile(paragraph, body)
		}
	}

	// The rest checks what the guide's commands leave behind, and the app's other branches.
	// The site stands for a customer's domain, which would need DNS.
	r.run(`perigee sql exec sites tenants/acme 'SELECT 1'              # fails: tenants/acme
		perigee sql drop sites tenants/acme --check                    # prints: no node has its data
		perigee sql exec sites tenants/bell 'SELECT * FROM entries'    # prints: Howdy
		curl -d name=bell http://localhost:8080/signup                 # prints: Name taken
		curl -d 'name=bell&eu' http://localhost:8080/signup            # prints: Name taken
		curl -d name=../main http://localhost:8080/signup              # prints: Invalid name
		curl http://localhost:8080                                     # prints: Create a site
		perigee sql exec sites main "INSERT INTO sites (id, host, title, token) VALUES ('secret', 'sites.localhost', '', '')"
		curl -d 'name=cafe&eu&site=secret' http://localhost:8080/signup    # prints: Welcome
		perigee sql exec sites main 'UPDATE sites SET verified = 1'
		curl -kd Salut https://sites.localhost:8445                    # prints: {"region":"fra","results":[{"text":"Salut"}]}`)
}

type tenantGuideReader struct {
	*guideReader
	ports *strings.Replacer // from those in the guide to those of `perigee dev`
}

// addToFile appends a block to the file that the paragraph before it names.
func (r *tenantGuideReader) addToFile(paragraph, body string) {
	file := tenantGuideFilePattern.FindStringSubmatch(paragraph)
	if file == nil {
		r.t.Fatalf("the paragraph before this block does not end with a file name:\n%s", body)
	}
	before, _ := os.ReadFile(filepath.Join(r.dir, file[1])) // most files are new
	r.save(file[1], string(before)+body)
}

func (r *tenantGuideReader) run(block string) {
	for line := range strings.Lines(block) {
		command, comment, _ := strings.Cut(line, "# ")
		command, comment = strings.TrimSpace(command), strings.TrimSpace(comment)
		r.t.Logf("$ %s", command)

		switch variable, isExport := strings.CutPrefix(command, "export "); {
		case isExport:
			r.env = append(r.env, variable)
		case strings.HasPrefix(command, "perigee dev "):
			r.startOnFreePorts(command)
		default:
			r.expect(r.ports.Replace(command), comment, r.env)
		}
	}
}

func (r *tenantGuideReader) startOnFreePorts(command string) {
	output := r.startDev(command+" --port 0 --listen 127.0.0.1:0", func() {})
	ports := regexp.MustCompile(`(?s)\nwdc-1 +wdc +127\.0\.0\.1(:\d+).*\nopen: +http://[^:]+(:\d+)`).FindStringSubmatch(output)
	if ports == nil {
		r.t.Fatalf("found no ports in:\n%s", output)
	}
	r.ports = strings.NewReplacer(":8445", ports[1], ":8080", ports[2])
}
