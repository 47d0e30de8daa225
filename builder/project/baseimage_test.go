package project

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/builder/advice"
)

func TestContainerLinesUseTheVersionThatTheProjectAsksFor(t *testing.T) {
	engines := func(text string) files {
		return files{"package.json": `{"scripts": {"start": "cms start"}, "engines": ` + text + `}`}
	}
	node := engines(`{"node": ">=18"}`)
	bun := files{"package.json": `{"scripts": {"start": "bun cms"}, "engines": {"bun": "~1.1.8", "node": "20"}}`}
	python := files{"requirements.txt": "", "app.py": "app = Flask(__name__)"}
	requires := func(versions string) files {
		return python.with(files{"pyproject.toml": "[project]\nrequires-python = '" + versions + "'"})
	}
	blueprint := func(name, value string) files {
		return files{"render.yaml": "services: [{type: web, envVars: [{key: " + name + ", value: " + value + "}]}]"}
	}

	for _, tt := range []struct {
		project files
		want    string
	}{
		{node, "node:26"},
		{engines(`["node >=0.8"]`), "node:26"},
		{node.with(files{"yarn.lock": ""}), "node:24"},
		{engines(`{"node": ">=26"}`).with(files{"yarn.lock": ""}), "node:26"},
		{engines(`{"node": "20.x"}`), "node:20"},
		{engines(`{"node": ">= 18.0.0 <=22.x.x"}`), "node:22"},
		{engines(`{"node": "^18.17 || ^20.3"}`), "node:20"},
		{engines(`{"node": ">=25"}`), "node:26"},
		{engines(`{"node": "~20.11.0"}`), "node:20.11"},
		{node.with(files{".nvmrc": "\ufeff# pinned\r\nv22.11.0\r\n"}), "node:22.11.0"},
		{node.with(files{".nvmrc": "lts/Iron"}), "node:iron"},
		{engines(`{"node": "22"}`).with(files{".nvmrc": "lts/*"}), "node:22"},
		{node.with(files{".tool-versions": "ruby 3.3.0\nnodejs 20.9.0"}), "node:20.9.0"},
		{node.with(files{"mise.toml": "[tools]\nnode = '22'"}), "node:22"},
		{node.with(files{".node-version": "22"}).with(blueprint("NODE_VERSION", "20.10")), "node:20.10"},
		{bun, "oven/bun:1.1"},
		{python, "python:3.13"},
		{python.with(files{"runtime.txt": "python-3.10.2"}), "python:3.10"},
		{python.with(files{".python-version": "3.12"}).with(blueprint("PYTHON_VERSION", "3.11.4")), "python:3.11"},
		{requires(">=3.9"), "python:3.13"},
		{requires(">=3.10,<3.13"), "python:3.12"},
		{requires(">=3.14"), "python:3.14"},
	} {
		p, err := Load(tt.project.write(t), Options{})
		if err == nil {
			err = p.withContainerLines(errors.New(advice.Container))
		}

		series, isPython := strings.CutPrefix(tt.want, "python:")
		hasOtherPackages := isPython && !strings.Contains(err.Error(), "--python-version "+series+" ")
		if !strings.Contains(err.Error(), `container.image = "`+tt.want+`-slim"`) || hasOtherPackages {
			t.Errorf("%v: want %s, got %v", tt.project, tt.want, err)
		}
	}
}

func TestWorkspaceInheritsTheVersionOfItsRepository(t *testing.T) {
	root := files{".git/HEAD": "", ".nvmrc": "20", "apps/cms/package.json": "{}"}.write(t)
	p := &Project{realDir: filepath.Join(root, "apps", "cms")}
	if got := p.chooseImage(nodeImage); got != "node:20-slim" {
		t.Errorf("got %s", got)
	}
}
