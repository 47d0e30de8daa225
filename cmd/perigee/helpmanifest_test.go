package main

import (
	"io"
	"reflect"
	"regexp"
	"slices"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
)

func TestManifestHelpHasValidExampleOfEveryKey(t *testing.T) {
	optional := regexp.MustCompile(`(?m)^# ([\w.]+ =)`)
	for _, topic := range manifestTopics() {
		text := topic.example
		if !slices.Contains([]string{"source", "wasm", "container"}, topic.name) {
			text = "source = 'app.js'\n" + text
		}
		if topic.name != "source" {
			text = "name = 'shop'\n" + text
		}
		if _, err := bundle.ParseManifest(topic.name, []byte(text)); err != nil {
			t.Error(err)
		}
		if _, _, err := bundle.DecodeManifest(topic.name, []byte(optional.ReplaceAllString(text, "$1"))); err != nil {
			t.Error(err)
		}
		if err := printManifestHelp(io.Discard, topic.name); err != nil {
			t.Error(err)
		}
	}
	for _, field := range reflect.VisibleFields(reflect.TypeFor[perigee.Manifest]()) {
		key := field.Tag.Get("toml")
		isRetired := key == "compatibility"
		if key != "-" && !isRetired && printManifestHelp(io.Discard, key) != nil {
			t.Errorf("helpmanifest.txt has no example of %s", key)
		}
	}
}
