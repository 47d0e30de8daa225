package project

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

const samFunctionType = "AWS::Serverless::Function"

// applySAM reads an AWS SAM template.
func (s *lambdaStack) applySAM(root yamlValue) error {
	var errs []error
	for _, name := range root.get("Resources").keys() {
		if resource := root.get("Resources", name); resource.get("Type").text() == samFunctionType {
			if err := s.addSAMFunction(name, resource.get("Properties"), root.get("Globals", "Function")); err != nil {
				errs = append(errs, prefixErrors(name, err))
			}
			for _, layer := range append(root.get("Globals", "Function", "Layers").list(), resource.get("Properties", "Layers").list()...) {
				id := layer.get("Ref").orElse(layer.get("Fn::Ref")).text()
				s.addLayer(name, cmp.Or(id, layer.text()), root.get("Resources", id, "Properties", "ContentUri").text())
			}
		}
	}
	return errors.Join(errs...)
}

// addLayer makes the modules of a Python layer importable. Its directory has a folder python, unless sam build adds that.
func (s *lambdaStack) addLayer(function, name, dir string) {
	if s.pythonImportRoot == "" || !filepath.IsLocal(dir) || !isDir(s.Dir, dir) {
		s.warn("the layer %s of %s is left out, because only Python layers in a directory of the project are deployed: declare its packages as dependencies", name, function)
		return
	}
	if dir = path.Clean(dir); isDir(s.Dir, dir, "python") {
		dir = path.Join(dir, "python")
	}
	if !slices.Contains(s.pythonLayers, dir) {
		s.pythonLayers = append(s.pythonLayers, dir)
	}
}

func (s *lambdaStack) addSAMFunction(name string, function, globals yamlValue) error {
	get := func(key string) yamlValue { return function.get(key).orElse(globals.get(key)) }
	to, codeErr := s.addFunction(get("Runtime").text(), get("CodeUri").text(), get("Handler").text(), get("Timeout").number(), get("MemorySize").number(),
		globals.get("Environment", "Variables"), function.get("Environment", "Variables"))

	var errs []error
	if get("FunctionUrlConfig").value != nil {
		errs = append(errs, s.addRoute(to, "2.0", "", ""))
	}
	for _, id := range function.get("Events").keys() {
		event := function.get("Events", id, "Properties")
		if event.isDisabled() {
			continue
		}
		var err error
		switch kind := function.get("Events", id, "Type").text(); kind {
		case "Api":
			err = s.addRoute(to, restAPI, event.get("Method").text(), event.get("Path").text())
		case "HttpApi":
			err = s.addRoute(to, cmp.Or(event.get("PayloadFormatVersion").text(), "2.0"), event.get("Method").text(), event.get("Path").text())
		case "Schedule", "ScheduleV2":
			err = s.addSchedule(to, name, event.get("Schedule").orElse(event.get("ScheduleExpression")).text(), event.get("ScheduleExpressionTimezone").text(), event.get("Input").text())
		case "SQS":
			err = s.addQueue(to, event.get("Queue"), event.get("BatchSize").number())
		default:
			err = fmt.Errorf("%s events are not supported: only Api, HttpApi, Schedule and SQS are", kind)
		}
		errs = append(errs, prefixErrors("event "+id, err))
	}
	return errors.Join(append(errs, codeErr)...) // a build or a container helps with the code, but not with an event
}

// applyServerless reads the configuration of the Serverless Framework.
func (s *lambdaStack) applyServerless(root yamlValue) error {
	s.resolveServerlessVariables(root)

	provider := root.get("provider")
	if service := root.get("service").text(); !strings.Contains(service, "${") {
		if err := s.checkFunctionName("service", service); err != nil {
			return err
		}
		s.Manifest.Name = cmp.Or(s.Manifest.Name, toDNSLabel(service))
	}

	var eventErrs, codeErrs []error
	for _, name := range root.get("functions").keys() {
		function := root.get("functions", name)
		get := func(key string) yamlValue { return function.get(key).orElse(provider.get(key)) }
		to, err := s.addFunction(get("runtime").text(), "", get("handler").text(), get("timeout").number(), get("memorySize").number(), provider.get("environment"), function.get("environment"))
		place := "functions." + name
		codeErrs = append(codeErrs, prefixErrors(place, err))

		if url := function.get("url"); url.value != nil && !strings.EqualFold(url.text(), "false") {
			eventErrs = append(eventErrs, prefixErrors(place, s.addRoute(to, "2.0", "", "")))
		}
		version := cmp.Or(get("httpApi").get("payload").text(), "2.0")
		for _, event := range function.get("events").list() {
			for _, kind := range event.keys() {
				eventErrs = append(eventErrs, prefixErrors(place, s.addServerlessEvent(to, name, kind, version, event.get(kind))))
			}
		}
	}
	return errors.Join(append(eventErrs, codeErrs...)...)
}

// addServerlessEvent adds an event, which is written as a table or in a short form such as "GET /users".
func (s *lambdaStack) addServerlessEvent(to handlerRef, function, kind, version string, event yamlValue) error {
	if event.isDisabled() {
		return nil
	}
	switch kind {
	case "http", "httpApi":
		method, route := event.get("method").text(), event.get("path").text()
		if short, ok := event.value.(string); ok {
			method, route, _ = strings.Cut(short, " ")
		}
		if kind == "http" {
			version, route = restAPI, "/"+route
		}
		return s.addRoute(to, version, method, route)
	case "sqs":
		return s.addQueue(to, event.get("arn").orElse(event), event.get("batchSize").number())
	case "schedule":
		input, isText := event.get("input").value.(string)
		if value := event.get("input").value; value != nil && !isText {
			encoded, err := json.Marshal(value)
			if err != nil {
				return err
			}
			input = string(encoded)
		}
		for _, rate := range event.get("rate").orElse(event).list() {
			if err := s.addSchedule(to, function, rate.text(), event.get("timezone").text(), input); err != nil {
				return err
			}
		}
		return nil
	}
	return fmt.Errorf("%s events are not supported: only http, httpApi, schedule and sqs are", kind)
}
