package project

import (
	"cmp"
	"regexp"
	"strings"
)

// The defaults of the Serverless Framework.
const (
	defaultServerlessStage  = "dev"
	defaultServerlessRegion = "us-east-1"
)

// These bounds end the resolution of variables that refer to each other, or that each repeat the next one.
const (
	maxVariableLookups = 200
	maxVariableBytes   = 64 << 10
)

var (
	innermostVariablePattern = regexp.MustCompile(`\$\{[^{}]*\}`)
	variableSourcePattern    = regexp.MustCompile(`'[^']*'|"[^"]*"|[^,\s][^,]*`)
	bareLiteralPattern       = regexp.MustCompile(`^(true|false|-?[\d.]+)$`)
)

// serverlessVariables resolves the ${…} expressions of serverless.yml that depend only on the file, the stage and the
// region. All others stay as they are, even with a fallback, because their source may well have a value on AWS.
type serverlessVariables struct {
	root    yamlValue
	options map[string]string // the equivalents of --stage and --region

	lookups      int  // for the current setting
	assumesStage bool // a value depends on the stage, which no option has chosen
}

// resolveServerlessVariables replaces the variables in the settings that describe the handlers. Settings that restrict
// access or disable an event keep theirs: a guess at the stage must not expose a handler.
func (s *lambdaStack) resolveServerlessVariables(root yamlValue) {
	m := s.Manifest
	v := &serverlessVariables{root: root, options: map[string]string{
		"stage":  s.options.Environment.Name,
		"region": cmp.Or(m.Env["AWS_REGION"], m.Env["AWS_DEFAULT_REGION"]),
	}}

	provider := root.get("provider")
	v.replace(provider, "runtime", "region")
	s.resolveEnvironment(v, provider, "provider")
	s.applyServerlessRegion(provider.get("region").text())

	for _, name := range root.get("functions").keys() {
		function := root.get("functions", name)
		v.replace(function, "handler", "runtime")
		s.resolveEnvironment(v, function, "functions."+name)

		for _, event := range function.get("events").list() {
			v.replace(event, event.keys()...) // the short forms
			for _, kind := range event.keys() {
				v.replace(event.get(kind), "path", "method", "rate", "timezone", "arn")
			}
		}
	}

	if v.assumesStage {
		v.lookups = 0
		s.warn("the variables of serverless.yml have the values of the stage %v: for another stage, change provider.stage, or set them under [env] in perigee.toml", v.resolve("${sls:stage}"))
	}
}

// resolveEnvironment resolves the environment of the provider or of a function, which may be one variable as a whole.
func (s *lambdaStack) resolveEnvironment(v *serverlessVariables, settings yamlValue, where string) {
	if expression, isText := settings.get("environment").value.(string); isText {
		v.lookups = 0
		table, isTable := v.resolve(expression).(map[string]any)
		if !isTable {
			if !s.isWritten("env") && !s.isWritten("secrets") {
				s.lacksPart("%s.environment is computed during a deploy to AWS: define its variables under [env] or secrets in perigee.toml", where)
			}
			return
		}
		settings.value.(map[string]any)["environment"] = table
	}

	environment := settings.get("environment")
	for _, name := range environment.keys() {
		if !s.hasVariable(name) {
			v.replace(environment, name)
		}
	}
}

// applyServerlessRegion points the AWS SDKs at the region of the project's tables and queues.
func (s *lambdaStack) applyServerlessRegion(region string) {
	m := s.Manifest
	usesOwnS3 := m.Container != nil && len(m.Blobs) > 0 // nodes then set the SDK's variables
	isChosen := s.hasVariable("AWS_REGION") || s.hasVariable("AWS_DEFAULT_REGION") || usesOwnS3

	switch {
	case region == "" || isChosen:
	case strings.Contains(region, "${"):
		s.lacksPart("provider.region is computed, so the AWS SDKs would use %s: set AWS_REGION under [env] in perigee.toml", defaultServerlessRegion)
	default:
		s.setVariable("AWS_REGION", region)
	}
}

// replace resolves keys of a table in place, if the results are text.
func (v *serverlessVariables) replace(settings yamlValue, keys ...string) {
	table, _ := settings.value.(map[string]any)
	for _, key := range keys {
		v.lookups = 0
		if text, ok := v.resolve(table[key]).(string); ok {
			table[key] = text
		}
	}
}

// resolve replaces the variables in a text from the inside out. A text that is one variable may stand for a table.
func (v *serverlessVariables) resolve(value any) any {
	text, ok := value.(string)
	if !ok {
		return value
	}

	for previous := ""; text != previous && text != ""; {
		previous = text
		if innermostVariablePattern.FindString(text) == text {
			return yamlValue{v.evaluate(text)}.orElse(yamlValue{value}).value
		}

		text = v.replaceInnermost(text)
		if len(text) > maxVariableBytes {
			return value
		}
	}
	return text
}

func (v *serverlessVariables) replaceInnermost(text string) string {
	var out strings.Builder
	end := 0
	for _, span := range innermostVariablePattern.FindAllStringIndex(text, -1) {
		value, ok := v.evaluate(text[span[0]:span[1]]).(string)
		if !ok {
			continue
		}

		// As the fallback of an enclosing variable, the value is a literal.
		before := strings.TrimSpace(text[:span[0]])
		if strings.HasSuffix(before, ",") && strings.Count(before, "${") > strings.Count(before, "}") {
			if strings.Contains(value, "'") {
				continue
			}
			value = "'" + value + "'"
		}

		out.WriteString(text[end:span[0]] + value)
		end = span[1]
	}
	return out.String() + text[end:]
}

// evaluate returns the value of the first source of a variable that has one, or nil.
func (v *serverlessVariables) evaluate(variable string) any {
	for _, source := range variableSourcePattern.FindAllString(variable[2:len(variable)-1], -1) {
		if value, isKnown := v.lookup(strings.TrimSpace(source)); value != nil || !isKnown {
			return value
		}
	}
	return nil
}

// lookup returns the value of one source. A source that is known to be unset has the value nil.
func (v *serverlessVariables) lookup(source string) (value any, isKnown bool) {
	v.lookups++
	kind, address, _ := strings.Cut(source, ":")
	isQuoted := len(source) > 1 && strings.ContainsAny(source[:1], `'"`) && source[0] == source[len(source)-1]

	switch {
	case v.lookups > maxVariableLookups:
		return nil, false
	case isQuoted:
		return source[1 : len(source)-1], true
	case bareLiteralPattern.MatchString(source):
		return source, true
	case kind == "opt" && v.options[address] != "":
		return v.options[address], true
	case kind == "opt":
		v.assumesStage = v.assumesStage || address == "stage"
		return nil, true
	case kind == "self":
		return v.lookupInFile(address)
	case source == "sls:stage", source == "aws:region":
		value = v.evaluate("${opt:" + address + ", self:provider." + address + "}")
	}
	return value, value != nil
}

func (v *serverlessVariables) lookupInFile(address string) (value any, isKnown bool) {
	at := v.root
	for key := range strings.SplitSeq(address, ".") {
		if _, isList := at.value.([]any); isList {
			return nil, false
		}

		at = yamlValue{v.resolve(at.get(key).value)}
		if text, _ := at.value.(string); strings.Contains(text, "${") || at.isComputed() {
			return nil, false
		}
	}

	switch {
	case at.value != nil:
		return at.value, true
	case address == "provider.stage":
		return v.evaluate("${opt:stage, '" + defaultServerlessStage + "'}"), true
	case address == "provider.region":
		return cmp.Or(v.options["region"], defaultServerlessRegion), true
	}
	return nil, true
}
