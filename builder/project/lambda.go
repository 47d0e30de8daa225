package project

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/advice"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// lambdaConfig is the part of runtimeConfig for Lambda handlers.
type lambdaConfig struct {
	Handler         string        `json:"handler,omitempty"`
	HTTPEventFormat string        `json:"http,omitempty"`
	Gateway         string        `json:"gateway,omitempty"`
	TimeoutMillis   int64         `json:"timeout"`
	MemoryMiB       int           `json:"memory"`
	Routes          []lambdaRoute `json:"routes,omitzero"`
	HeaderSpellings []string      `json:"headerSpellings,omitempty"`

	// The startup fails with one of these messages, depending on what the program turns out to be.
	ErrorIfLambda     string `json:"errorIfLambda,omitempty"`
	ErrorUnlessLambda string `json:"errorUnlessLambda,omitempty"`
}

type lambdaRoute struct {
	Method         string     `json:"method"`
	Path           string     `json:"path"`
	PayloadVersion string     `json:"version"`
	Gateway        string     `json:"gateway,omitempty"`
	Handler        handlerRef `json:"target"`
}

// handlerRef identifies a Lambda handler by its file and exported name.
type handlerRef struct {
	File   string `json:"file"`
	Export string `json:"export"`
	Module string `json:"module,omitempty"` // the name by which Python imports File
}

const defaultSQSBatchSize = 10 // as in AWS Lambda

// lambdaStack collects the functions of a SAM template or a serverless.yml into one Perigee function.
type lambdaStack struct {
	*Project
	variables map[string]string
	resources yamlValue // those of CloudFormation, by name

	// These variables are reported together, after the obstacles that no setting removes.
	computed, conflicting map[string]bool
}

const singleHandlerAdvice = "to deploy one handler without this file, set source in perigee.toml"

// lambdaTemplate is a SAM template or a serverless.yml.
type lambdaTemplate struct {
	file  string
	root  yamlValue
	isSAM bool
}

// readLambdaTemplate returns the project's template, or nil.
func (p *Project) readLambdaTemplate() (*lambdaTemplate, error) {
	for _, name := range []string{"template.yaml", "template.yml", "serverless.yml", "serverless.yaml"} {
		t := &lambdaTemplate{file: filepath.Join(p.Dir, name), isSAM: strings.HasPrefix(name, "template")}
		if !exists(t.file) {
			continue
		}
		text, err := strict.ReadThirdPartyConfig(t.file)
		if err != nil {
			return nil, err
		}
		if t.isSAM && !strings.Contains(string(text), samFunctionType) {
			continue
		}
		if t.root, err = parseYAML(text); err != nil {
			return nil, fmt.Errorf("%s: %w", t.file, err)
		}
		return t, nil
	}
	return nil, nil
}

// detectLambda configures a project whose template has Node.js or Python handlers.
func (p *Project) detectLambda() error {
	t, err := p.readLambdaTemplate()
	if t != nil {
		p.platform.Modules, p.platform.Node = []string{"lambda"}, true
		t.selectFunction(p)
		err = p.applyLambdaTemplate(t)
	}
	if err != nil {
		return fmt.Errorf("%w (%s)", err, singleHandlerAdvice)
	}
	return nil
}

// applyLambdaTemplate adds a template's handlers, routes, triggers and variables.
func (p *Project) applyLambdaTemplate(t *lambdaTemplate) error {
	stack := &lambdaStack{Project: p, variables: map[string]string{}, computed: map[string]bool{}, conflicting: map[string]bool{}}
	stack.resources = t.root.get("Resources").orElse(t.root.get("resources", "Resources"))
	apply, keys := stack.applyServerless, serverlessKeys
	if t.isSAM {
		apply, keys = stack.applySAM, samKeys
	}
	p.jsRuntimeConfig.Lambda.Routes = []lambdaRoute{}
	removeTrueConditions(t.root, t.root.get("Resources"), "Condition")
	removeTrueConditions(t.root.get("resources"), t.root.get("functions"), "condition")
	keysErr := p.checkKeys(t.file, t.root.value, keys)

	err := apply(t.root)
	hasEvents := len(p.jsRuntimeConfig.Lambda.Routes)+len(p.jsRuntimeConfig.Triggers) > 0
	if err == nil && keysErr == nil && !hasEvents && p.Manifest.Container == nil {
		err = errors.New("no function has an HTTP, SQS or schedule event")
	}
	if err := errors.Join(prefixErrors(t.file, err), keysErr, prefixErrors(t.file, stack.checkVariables())); err != nil {
		return err
	}

	for name, value := range stack.variables {
		p.setPlatformVariable(name, value)
	}
	return nil
}

// prefixErrors says where each of several joined errors is. It returns nil for nil.
func prefixErrors(place string, err error) error {
	if err == nil {
		return nil
	}
	joined, ok := err.(interface{ Unwrap() []error })
	if !ok {
		return fmt.Errorf("%s: %w", place, err)
	}

	var errs []error
	for _, err := range joined.Unwrap() {
		errs = append(errs, prefixErrors(place, err))
	}
	return errors.Join(errs...)
}

func (s *lambdaStack) checkVariables() error {
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(s.conflicting)) {
		errs = append(errs, fmt.Errorf("the variable %s differs between functions, which share one environment here: deploy them separately", name))
	}
	for _, name := range slices.Sorted(maps.Keys(s.computed)) {
		errs = append(errs, fmt.Errorf("the variable %s is computed during a deploy to AWS: define it under [env] or secrets in perigee.toml", name))
	}
	return errors.Join(errs...)
}

// addFunction adds the code of a handler such as "src/app.handler" and applies its settings.
func (s *lambdaStack) addFunction(runtime, codeDir, handler string, timeoutSeconds, memoryMB int, variables ...yamlValue) (handlerRef, error) {
	s.addVariables(variables)

	var to handlerRef
	var err error
	switch {
	case s.Manifest.Container != nil: // the image has the code
	case runtime == "" || strings.HasPrefix(runtime, "nodejs"):
		to, err = s.addNodeHandler(path.Join(codeDir, handler))
	case strings.HasPrefix(runtime, "python"):
		to, err = s.addPythonHandler(codeDir, handler)
		if warning := pythonEngine.VersionWarning("the template", strings.TrimPrefix(runtime, "python")); warning != "" && !slices.Contains(s.warnings, warning) {
			s.warn("%s", warning)
		}
	default:
		err = fmt.Errorf("the runtime %s is not supported as WebAssembly, unlike Node.js and Python: %s", runtime, advice.Container)
	}
	if err != nil {
		return handlerRef{}, err
	}
	if s.pythonImportRoot != "" && s.platform.Functions != nil {
		return handlerRef{}, errors.New("the functions use both Node.js and Python: deploy them separately")
	}
	if s.Manifest.Container == nil { // see applyTemplateLimits
		s.raiseLimits(time.Duration(timeoutSeconds)*time.Second, memoryMB)
	}
	return to, nil
}

// addVariables adds the variables of one function. Later tables take precedence.
func (s *lambdaStack) addVariables(variables []yamlValue) {
	merged := map[string]yamlValue{}
	for _, table := range variables {
		for _, name := range table.keys() {
			merged[name] = table.get(name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(merged)) {
		value, isLiteral := merged[name].value.(string)
		switch other, seen := s.variables[name]; {
		case s.hasVariable(name):
		case !isLiteral || strings.Contains(value, "${"):
			s.computed[name] = true
		case seen && other != value:
			s.conflicting[name] = true
		default:
			s.variables[name] = value
		}
	}
}

func (s *lambdaStack) addNodeHandler(handler string) (handlerRef, error) {
	export := path.Ext(handler)
	file := filepath.ToSlash(s.findScript(strings.TrimSuffix(handler, export)))
	if file == "" || export == "" {
		return handlerRef{}, fmt.Errorf("the file of the handler %q does not exist: %s", handler, s.missingOutputAdvice())
	}
	if !slices.Contains(s.platform.Functions, file) {
		s.platform.Functions = append(s.platform.Functions, file)
	}
	return handlerRef{File: file, Export: export[1:]}, nil
}

// restAPI is the version for the routes of a REST API, whose events differ from format 1.0 of an HTTP API.
const restAPI = "rest"

// addRoute adds an HTTP route. An empty path is the default route.
func (s *lambdaStack) addRoute(to handlerRef, version, method, route string) error {
	if method = strings.ToUpper(method); method == "" || method == "*" {
		method = "ANY"
	}
	if route == "" || route == "*" || route == "$default" {
		route = "$default"
	} else {
		route = path.Clean("/" + route)
	}
	if strings.Contains(method+route, "${") || slices.ContainsFunc(s.jsRuntimeConfig.Lambda.Routes, func(r lambdaRoute) bool { return r.Method == method && r.Path == route }) {
		return fmt.Errorf("the route %s %s contains an unresolved template expression, or belongs to two functions", method, route)
	}
	gateway := ""
	switch version {
	case restAPI:
		version = "1.0"
	case "1.0":
		gateway = "http"
	}
	s.jsRuntimeConfig.Lambda.Routes = append(s.jsRuntimeConfig.Lambda.Routes, lambdaRoute{method, route, version, gateway, to})
	return nil
}

func (s *lambdaStack) addSchedule(to handlerRef, function, expression, zone, input string) error {
	cron, err := crontabFromEventBridge(expression)
	t := perigee.Trigger{Cron: cron, Zone: zone, Path: "/scheduled/" + toDNSLabel(function)}
	if err = cmp.Or(err, checkCron(t)); err != nil {
		return fmt.Errorf("schedule %q: %w", expression, err)
	}
	s.addTrigger(t, trigger{Name: expression, LambdaHandler: to, Input: input, isSeparate: true})
	return nil
}

// addQueue adds a queue, which is named after the last part of a literal ARN or after the referenced resource.
func (s *lambdaStack) addQueue(to handlerRef, arn yamlValue, batch int) error {
	name := arn.text()
	if reference := arn.get("Fn::GetAtt").list(); len(reference) > 0 {
		name = strings.TrimSuffix(reference[0].text(), ".Arn")
	}
	name = name[strings.LastIndexByte(name, ':')+1:]
	if name == "" || strings.ContainsAny(name, "${}") {
		return errors.New("cannot determine the name of the SQS queue: use a literal ARN or GetAtt")
	}

	declared := s.resources.get(name, "Properties")
	if strings.HasSuffix(name, ".fifo") || strings.EqualFold(declared.get("FifoQueue").text(), "true") {
		return fmt.Errorf("%s is a FIFO queue, but Perigee's queues deliver in no particular order: if the handler does not need the order, name a standard queue", name)
	}

	s.warn("the SQS queue %s becomes the Perigee queue %q: messages that are sent to AWS do not arrive there", name, toDNSLabel(name))
	s.addTrigger(perigee.Trigger{
		Queue: toDNSLabel(name),
		Path:  "/queues/" + toDNSLabel(name),
		Batch: cmp.Or(batch, defaultSQSBatchSize),
	}, trigger{Name: name, LambdaHandler: to, isSeparate: true})
	return nil
}
