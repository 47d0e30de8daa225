package project

import (
	"slices"
	"strings"
)

// maxConditionSteps bounds the evaluation of one condition, which may refer to itself.
const maxConditionSteps = 1000

// conditionEvaluator evaluates the conditions of a CloudFormation template that have the same value in every deploy. A
// parameter's default is not enough for that, because a deploy can override it.
type conditionEvaluator struct {
	template yamlValue
	steps    int
}

// removeTrueConditions removes the key that names a condition from each resource for which it always holds.
func removeTrueConditions(template, resources yamlValue, key string) {
	for _, name := range resources.keys() {
		e := conditionEvaluator{template: template}
		resource := resources.get(name)
		if table, ok := resource.value.(map[string]any); ok && e.isAlways(true, template.get("Conditions", resource.get(key).text())) {
			delete(table, key)
		}
	}
}

// isAlways reports whether a condition is certain to have a value.
func (e *conditionEvaluator) isAlways(want bool, condition yamlValue) bool {
	e.steps++
	keys := condition.keys()
	if len(keys) != 1 || e.steps > maxConditionSteps {
		return false
	}
	function, arguments := keys[0], condition.get(keys[0]).list()
	switch {
	case (function == "Condition" || function == "Fn::Condition") && len(arguments) == 1:
		return e.isAlways(want, e.template.get("Conditions", arguments[0].text()))
	case function == "Fn::Not" && len(arguments) == 1:
		return e.isAlways(!want, arguments[0])
	case function == "Fn::Equals" && len(arguments) == 2:
		a, isConstantA := e.constant(arguments[0])
		b, isConstantB := e.constant(arguments[1])
		return isConstantA && isConstantB && (a == b) == want
	case function == "Fn::Or" && want, function == "Fn::And" && !want:
		return slices.ContainsFunc(arguments, func(c yamlValue) bool { return e.isAlways(want, c) })
	case function == "Fn::Or", function == "Fn::And":
		return len(arguments) > 0 && !slices.ContainsFunc(arguments, func(c yamlValue) bool { return !e.isAlways(want, c) })
	}
	return false
}

// constant returns a literal, or the only allowed value of a parameter.
func (e *conditionEvaluator) constant(v yamlValue) (string, bool) {
	if allowed := e.template.get("Parameters", v.get("Ref").orElse(v.get("Fn::Ref")).text(), "AllowedValues").list(); len(allowed) == 1 {
		v = allowed[0]
	}
	return v.text(), v.value != nil && !strings.Contains(v.text(), "${")
}
