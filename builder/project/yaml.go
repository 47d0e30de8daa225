package project

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// yamlValue is a YAML value whose shape varies: a string, a list, a map or nil.
type yamlValue struct{ value any }

// parseYAML parses a document and keeps scalars as they are written. !Name becomes {"Fn::Name": …}.
func parseYAML(text []byte) (d yamlValue, err error) {
	var root yaml.Node
	if err := yaml.Unmarshal(text, &root); err != nil {
		return d, err
	}
	var normalize func(*yaml.Node)
	normalize = func(n *yaml.Node) {
		if name, ok := strings.CutPrefix(n.Tag, "!"); ok && !strings.HasPrefix(name, "!") {
			argument := *n
			argument.Tag = ""
			*n = yaml.Node{Kind: yaml.MappingNode, Content: []*yaml.Node{{Kind: yaml.ScalarNode, Value: "Fn::" + name}, &argument}}
		}
		if n.Kind == yaml.ScalarNode && n.Tag != "!!null" && n.Tag != "!!merge" {
			n.Tag = "!!str"
		}
		for i, child := range n.Content {
			if n.Kind == yaml.MappingNode && i%2 == 0 && child.Tag == "!!null" {
				child.Tag = "!!str" // a table with a key of another type would not be a map[string]any
			}
			if isInput := n.Kind == yaml.MappingNode && i%2 == 1 && n.Content[i-1].Value == "input"; !isInput { // a schedule's event keeps its types
				normalize(child)
			}
		}
	}
	normalize(&root)
	err = root.Decode(&d.value)
	return d, err
}

func (d yamlValue) get(keys ...string) yamlValue {
	for _, key := range keys {
		table, _ := d.value.(map[string]any)
		d.value = table[key]
	}
	return d
}

// orElse returns d if it is present, and otherwise the fallback.
func (d yamlValue) orElse(fallback yamlValue) yamlValue {
	if d.value == nil {
		return fallback
	}
	return d
}

func (d yamlValue) keys() []string {
	table, _ := d.value.(map[string]any)
	return slices.Sorted(maps.Keys(table))
}

// list returns the items of a list. Any other value counts as a list of one.
func (d yamlValue) list() (items []yamlValue) {
	for _, value := range strict.ListOf(d.value) {
		items = append(items, yamlValue{value})
	}
	return items
}

// text returns a scalar. A computed value is returned as "${…}", and a missing one as "".
func (d yamlValue) text() string {
	text, ok := d.value.(string)
	if !ok && d.value != nil {
		return "${…}"
	}
	return text
}

// isComputed reports whether a value is an intrinsic function of CloudFormation or a variable of the Serverless Framework.
func (d yamlValue) isComputed() bool {
	text, _ := d.value.(string)
	return strings.HasPrefix(text, "${") || slices.ContainsFunc(d.keys(), func(key string) bool { return key == "Ref" || strings.HasPrefix(key, "Fn::") })
}

// isDisabled reports whether the settings of an event turn it off.
func (d yamlValue) isDisabled() bool {
	return strings.EqualFold(d.get("Enabled").orElse(d.get("enabled")).text(), "false") || d.get("State").text() == "DISABLED"
}

func (d yamlValue) number() (n int) {
	_, _ = fmt.Sscan(d.text(), &n) // on error n stays 0, which selects the default
	return n
}
