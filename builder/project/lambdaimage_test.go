package project

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

func TestLambdaTemplateConfiguresContainer(t *testing.T) {
	const (
		image = "PackageType: Image, ImageUri: 'registry.example/shop:1', "
		api   = "Events: {A: {Type: Api, Properties: {Method: get, Path: '/a/{id}'}}}"
		cron  = "Events: {B: {Type: Schedule, Properties: {Schedule: 'rate(1 hour)', Input: '[1]'}}}"
	)
	sam := func(functions ...string) string {
		text := "Resources:\n"
		for i, properties := range functions {
			text += fmt.Sprintf("  F%d: {Type: 'AWS::Serverless::Function', Properties: {%s}}\n", i+1, properties)
		}
		return text
	}
	twoHandlers := sam(image+"ImageConfig: {Command: [a.web]}, "+api, image+"ImageConfig: {Command: [a.job]}, "+cron)
	for name, c := range map[string]struct {
		files files
		name  string
		want  []string // a leading "!" means that the text must be absent
	}{
		"one image": {files{"template.yaml": sam(image+"MemorySize: 2048, Timeout: 90, Environment: {Variables: {A: b}}, "+api, image+cron)}, "", []string{
			`"name":"my-app"`, `"image":"registry.example/shop:1"`, `"protocol":"lambda"`, `"path":"/a/{id}","version":"1.0"`, `"input":"[1]"`, `"A":"b"`, "limits 2GiB 1m30s", "!ignored"}},
		"manifest wins": {files{
			"template.yaml": sam(image + "MemorySize: 2048, ImageConfig: {EntryPoint: [run], Command: [a.b], WorkingDirectory: /w}, " + api),
			"perigee.toml":  "limits.memory = '128MiB'\nlambda.http = 'off'\n[container]\nimage = 'oci:x'\ncommand = ['c.d']",
		}, "", []string{`"image":"oci:x"`, "[run] [c.d] /w", "limits 128MiB", "!/a/{id}"}},
		"two handlers":       {files{"template.yaml": twoHandlers}, "", []string{"--name and one of f1, f2"}},
		"selected handler":   {files{"template.yaml": twoHandlers}, "shop-f2", []string{"[a.job]", `"http":"off"`, "!/a/{id}"}},
		"selected script":    {files{"template.yaml": sam(image+cron, "Handler: a.b, "+api), "a.js": ""}, "f2", []string{`"source":`, "!cron", `!"container"`}},
		"local image":        {files{"template.yaml": sam("PackageType: Image, ImageUri: 'f1:latest', " + api)}, "", []string{"docker save -o f1.tar"}},
		"saved image":        {files{"template.yaml": sam("PackageType: Image, " + api), "f1.tar": ""}, "", []string{"docker-archive:f1.tar"}},
		"computed command":   {files{"template.yaml": sam(image + "ImageConfig: {Command: [!Ref H]}, " + api)}, "", []string{"set container.command"}},
		"authentication":     {files{"template.yaml": sam(image + "FunctionUrlConfig: {AuthType: AWS_IAM}")}, "", []string{"would be public"}},
		"only a Dockerfile":  {files{"Dockerfile": ""}, "", []string{"[container]"}},
		"Java without image": {files{"template.yaml": sam("Runtime: java21, Handler: A, " + api)}, "", []string{"[container]"}},
		"Java on a base image": {files{"template.yaml": sam("Runtime: java21, Handler: A, " + api), "perigee.toml": "container = {image = 'java', add = 'out'}"}, "",
			[]string{"[] [A]", "/a/{id}"}},
		"serverless": {files{"serverless.yml": "service: shop\nfunctions: {a: {image: {uri: 'registry.example/a', command: [a.b]}, events: [{sqs: 'arn:aws:sqs:x:1:Jobs'}]}}"}, "",
			[]string{`"name":"shop"`, "[a.b]", `"kind":"queue","id":"jobs","path":"/queues/jobs","name":"Jobs"`}},
		"no template": {files{"perigee.toml": "name = 'a'\nlambda.http = 'alb'\ncontainer = {image = 'a', protocol = 'lambda'}\n[[on]]\nqueue = 'jobs'"}, "",
			[]string{`"http":"alb"`, `"name":"jobs"`}},
	} {
		p, err := Load(c.files.write(t), Options{Name: c.name})
		got := fmt.Sprint(err)
		if err == nil {
			m := p.Manifest
			text, _ := json.Marshal(m)
			got = fmt.Sprintln(string(text), p.warnings, "limits", m.Limits.Memory, m.Limits.Timeout)
			if k := m.Container; k != nil {
				got += fmt.Sprintln(k.Entrypoint, k.Command, k.Workdir)
			}
		}
		for _, want := range c.want {
			if text, absent := strings.CutPrefix(want, "!"); strings.Contains(got, text) == absent {
				t.Errorf("%s: want %s in %s", name, want, got)
			}
		}
	}
}
