package project

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
)

// templateFunction has the settings of a template's function that concern its container.
type templateFunction struct {
	name           string
	program        templateProgram
	timeoutSeconds int
	memoryMB       int
}

// templateProgram is what a function runs. Functions with equal programs can share a container.
type templateProgram struct {
	isImage                      bool
	image                        string    // the image's URI, or "" if the deploy to AWS builds or computes it
	source                       yamlValue // the settings from which that deploy gets the code
	entrypoint, command, workdir yamlValue
}

// functionTable returns the table that has the functions, which in SAM has other resources too.
func (t *lambdaTemplate) functionTable() yamlValue {
	if t.isSAM {
		return t.root.get("Resources")
	}
	return t.root.get("functions")
}

func (t *lambdaTemplate) functions() (all []templateFunction) {
	for _, name := range t.functionTable().keys() {
		switch f := t.functionTable().get(name); {
		case !t.isSAM:
			all = append(all, readServerlessFunction(name, f, t.root.get("provider")))
		case f.get("Type").text() == samFunctionType:
			all = append(all, readSAMFunction(name, f, t.root.get("Globals", "Function")))
		}
	}
	return all
}

func readSAMFunction(name string, resource, globals yamlValue) templateFunction {
	get := func(key string) yamlValue { return resource.get("Properties", key).orElse(globals.get(key)) }
	program := templateProgram{source: get("CodeUri"), command: get("Handler")}
	if config, uri := get("ImageConfig"), get("ImageUri"); get("PackageType").text() == "Image" {
		program = templateProgram{
			isImage:    true,
			image:      literalImageURI(uri),
			source:     uri,
			entrypoint: config.get("EntryPoint"),
			command:    config.get("Command"),
			workdir:    config.get("WorkingDirectory"),
		}
		if build := resource.get("Metadata"); build.get("DockerContext").value != nil {
			program.image, program.source = "", build // sam build replaces ImageUri
		}
	}
	return templateFunction{name, program, get("Timeout").number(), get("MemorySize").number()}
}

func readServerlessFunction(name string, function, provider yamlValue) templateFunction {
	get := func(key string) yamlValue { return function.get(key).orElse(provider.get(key)) }
	program := templateProgram{command: function.get("handler")}
	if image := function.get("image"); image.value != nil {
		reference := image.get("uri").orElse(image.get("name")).orElse(image)
		program = templateProgram{
			isImage:    true,
			image:      literalImageURI(provider.get("ecr", "images", reference.text(), "uri").orElse(reference)),
			source:     reference,
			entrypoint: image.get("entryPoint"),
			command:    image.get("command"),
			workdir:    image.get("workingDirectory"),
		}
	}
	return templateFunction{name, program, get("timeout").number(), get("memorySize").number()}
}

// literalImageURI returns a URI that names its registry, or "". A short name is that of a local image, and a stranger
// may own it on Docker Hub.
func literalImageURI(uri yamlValue) string {
	registry, _, hasPath := strings.Cut(uri.text(), "/")
	if !hasPath || !strings.ContainsAny(strings.TrimLeft(registry, "."), ".:") || strings.Contains(uri.text(), "${") {
		return ""
	}
	return uri.text()
}

func hasImage(functions []templateFunction) bool {
	return slices.ContainsFunc(functions, func(f templateFunction) bool { return f.program.isImage })
}

func shareProgram(functions []templateFunction) bool {
	return !slices.ContainsFunc(functions, func(f templateFunction) bool { return !reflect.DeepEqual(f.program, functions[0].program) })
}

// selectFunction removes all functions but the one that the project is named after, if they cannot be deployed together.
func (t *lambdaTemplate) selectFunction(p *Project) {
	all := t.functions()
	if (!hasImage(all) && p.Manifest.Container == nil) || shareProgram(all) {
		return
	}
	name, selected := cmp.Or(p.options.Name, p.Manifest.Name), ""
	for _, f := range all {
		if strings.HasSuffix("-"+name, "-"+toDNSLabel(f.name)) && len(f.name) > len(selected) {
			selected = f.name
		}
	}
	for _, f := range all {
		if selected != "" && f.name != selected {
			delete(t.functionTable().value.(map[string]any), f.name)
		}
	}
}

// detectLambdaContainer applies a template that has images, or that is beside a manifest with [container].
func (p *Project) detectLambdaContainer() error {
	m := p.Manifest
	if m.Container != nil && cmp.Or(m.Container.Protocol, perigee.ProtocolLambda) != perigee.ProtocolLambda {
		return nil
	}
	t, err := p.readLambdaTemplate()
	if t == nil {
		if m.Container == nil {
			return nil // detectLambda reports an error, unless the project is of another kind
		}
		return err
	}
	all := t.functions()
	t.selectFunction(p)
	functions := t.functions()
	switch {
	case len(functions) == 0, m.Container == nil && !hasImage(functions):
		return nil
	case !shareProgram(functions):
		var names []string
		for _, f := range functions {
			names = append(names, toDNSLabel(f.name))
		}
		return fmt.Errorf("%s: its functions have different images or handlers, and a container runs only one: deploy each with --name and one of %s", t.file, strings.Join(names, ", "))
	case m.Container == nil:
		m.Container, m.Wasm = &perigee.Container{}, bundle.ContainerWasm
	}
	first := functions[0]
	hasOtherCode := slices.ContainsFunc(all, func(f templateFunction) bool { return !reflect.DeepEqual(f.program.source, first.program.source) })
	if hasOtherCode && m.Container.Image != "" {
		p.warn("%s runs container.image, although the functions of %s have different code: check that the image is this function's", first.name, t.file)
	}
	if err := p.applyTemplateProgram(first); err != nil {
		return fmt.Errorf("%s: %s: %w", t.file, first.name, err)
	}
	p.applyTemplateLimits(functions)
	if err := p.applyLambdaTemplate(t); err != nil {
		return err
	}
	if len(p.jsRuntimeConfig.Lambda.Routes) == 0 && m.Lambda.HTTP == "" {
		m.Lambda.HTTP = "off"
		p.warn(`%s declares no HTTP event, so only triggers reach the handler: set lambda.http = "2.0" in perigee.toml to make it public`, t.file)
	}
	return nil
}

// applyTemplateProgram fills in the keys of [container] that the manifest omits.
func (p *Project) applyTemplateProgram(f templateFunction) (err error) {
	c := p.Manifest.Container
	c.Protocol = perigee.ProtocolLambda
	c.Workdir = cmp.Or(c.Workdir, f.program.workdir.text())
	archive := toDNSLabel(f.name) + ".tar"
	switch {
	case c.Image != "":
	case f.program.image != "":
		c.Image = f.program.image
	case exists(p.Dir, archive) || p.Manifest.Build != "":
		c.Image = "docker-archive:" + archive
	default:
		return fmt.Errorf("the template names no image in a registry, and Perigee does not run Dockerfiles: build the image, for example with `sam build`, and run `docker save -o %s IMAGE`, or set image under [container] in perigee.toml", archive)
	}
	if c.Entrypoint == nil {
		c.Entrypoint, err = literalArguments(f.program.entrypoint, "container.entrypoint")
	}
	if c.Command == nil && err == nil {
		c.Command, err = literalArguments(f.program.command, "container.command")
	}
	return err
}

func literalArguments(list yamlValue, key string) (arguments []string, err error) {
	for _, item := range list.list() {
		if _, isText := item.value.(string); !isText || item.isComputed() {
			return nil, fmt.Errorf("its command is computed during a deploy to AWS: set %s in perigee.toml", key)
		}
		arguments = append(arguments, item.text())
	}
	return arguments, nil
}

// applyTemplateLimits raises the default limits to those of the functions. Lower ones are not applied, because the
// memory limit here also covers /tmp, and the functions may be farther from their data than on AWS.
func (p *Project) applyTemplateLimits(functions []templateFunction) {
	limits := &p.Manifest.Limits
	for _, f := range functions {
		if !p.isWritten("limits.memory") {
			limits.Memory = max(limits.Memory, perigee.DefaultContainerMemory, perigee.Bytes(f.memoryMB)*perigee.MiB)
		}
		if !p.isWritten("limits.timeout") {
			limits.Timeout = max(limits.Timeout, perigee.Duration(time.Duration(f.timeoutSeconds)*time.Second))
		}
	}
}

// completeLambdaContainer names the function, and records how nodes turn its requests into events.
func (p *Project) completeLambdaContainer() error {
	m := p.Manifest
	p.jobs.isLambda = true
	events := &perigee.LambdaEvents{HTTP: p.lambdaHTTP()}
	for _, r := range p.jsRuntimeConfig.Lambda.Routes {
		if events.HTTP != "off" {
			events.Routes = append(events.Routes, perigee.LambdaRoute{
				Method:  r.Method,
				Path:    r.Path,
				Version: r.PayloadVersion,
				Gateway: r.Gateway,
			})
		}
	}
	p.describeTriggers()
	for _, t := range p.jsRuntimeConfig.Triggers {
		events.Triggers = append(events.Triggers, perigee.LambdaTrigger{
			Kind:  t.Kind,
			ID:    t.ID,
			Path:  t.Path,
			Name:  t.Name,
			Input: t.Input,
		})
	}
	m.Container.Events = events
	return p.nameAfterPath("")
}
