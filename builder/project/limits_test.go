package project

import (
	"fmt"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/manifest"
)

func samFunction(properties, otherResources string) string {
	return "Resources:\n  Job: {Type: AWS::Serverless::Function, Properties: {Handler: index.handler, " + properties + "}}\n" + otherResources
}

func TestHigherLimitsOfOtherPlatformsApply(t *testing.T) {
	const api = "Events: {A: {Type: HttpApi}}, "
	for want, f := range map[string]files{
		"10m0s 1GiB true":    {"template.yaml": samFunction(api+"Timeout: 600, MemorySize: 1024", "")},
		"30s 4GiB true":      {"template.yaml": samFunction(api+"Timeout: 3, MemorySize: 10240", "")},
		"30s 64MiB false":    {"template.yaml": samFunction(api+"Timeout: 600, MemorySize: 1024", ""), "perigee.toml": "limits = { timeout = '30s', memory = '64MiB' }"},
		"1m0s 256MiB true":   {"serverless.yml": "provider: {timeout: 60}\nfunctions: {a: {handler: index.handler, memorySize: 256, url: true}}"},
		"5m0s 128MiB true":   {"wrangler.toml": "name = 'a'\nmain = 'index.js'\nlimits.cpu_ms = 300000"},
		"1m30s 512MiB true":  {"vercel.json": `{"functions": {"api/*.js": {"maxDuration": 90, "memory": 512}}}`, "api/a.js": worker},
		"13m20s 128MiB true": {"vercel.json": "{}", "api/a.js": "export const config = { maxDuration: 800 };" + worker},
	} {
		f["index.js"] = lambdaHandler
		p, err := Load(f.write(t), Options{})
		if err != nil {
			t.Fatal(err)
		}
		m := p.Manifest
		if got := fmt.Sprint(m.Limits.Timeout, m.Limits.Memory, manifest.IsPatient(m)); got != want || len(p.warnings) > 0 {
			t.Errorf("got %s with the warnings %q, want %s", got, p.warnings, want)
		}
	}
}

func TestMemoryOfFlyApplies(t *testing.T) {
	for _, c := range []struct{ machines, manifest, want string }{
		{"[[vm]]\nmemory = '1gb'", "", "1GiB"},
		{"[vm]\nmemory = '1.5GB'", "", "1536MiB"},
		{"[[vm]]\nmemory_mb = 2048", "", "2GiB"},
		{"[[compute]]\nmemory = 768", "", "768MiB"},
		{"[[vm]]\nmemory = '2gb'\nprocesses = ['worker']\n[[vm]]\nmemory = '640mb'\nprocesses = ['app']", "", "640MiB"},
		{"[[vm]]\nmemory = '8gb'", "", "4GiB"},
		{"[[vm]]\nmemory = '8gb'", "container.image = 'node:24'", "8GiB"},
		{"[[vm]]\nmemory = '256mb'", "container.image = 'node:24'", "512MiB"},
		{"[[vm]]\nmemory = '1gb'", "limits.memory = '64MiB'", "64MiB"},
	} {
		f := files{
			"fly.toml":     "[http_service]\ninternal_port = 8080\n" + c.machines,
			"perigee.toml": "name = 'shop'\n" + c.manifest,
			"package.json": `{"scripts": {"start": "node server.js"}}`,
			"server.js":    "require('node:http').createServer((_, response) => response.end()).listen(8080)",
		}
		p, err := Load(f.write(t), Options{})
		if err != nil {
			t.Fatal(err)
		}
		if got := p.Manifest.Limits.Memory.String(); got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestFIFOQueueIsRefused(t *testing.T) {
	event := func(queue string) string { return "Events: {A: {Type: SQS, Properties: {Queue: " + queue + "}}}" }
	for _, f := range []files{
		{"template.yaml": samFunction(event("'arn:aws:sqs:eu-west-1:1:orders.fifo'"), "")},
		{"template.yaml": samFunction(event("!GetAtt Orders.Arn"), "  Orders: {Type: AWS::SQS::Queue, Properties: {FifoQueue: true}}")},
		{"serverless.yml": "functions: {a: {handler: index.handler, events: [{sqs: {arn: !GetAtt Orders.Arn}}]}}\n" +
			"resources: {Resources: {Orders: {Type: AWS::SQS::Queue, Properties: {FifoQueue: true}}}}"},
	} {
		f["index.js"] = lambdaHandler
		if _, err := Load(f.write(t), Options{}); err == nil || !strings.Contains(err.Error(), "is a FIFO queue") {
			t.Errorf("%v: %v", f, err)
		}
	}
}
