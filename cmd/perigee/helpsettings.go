package main

import (
	"fmt"
	"io"
	"regexp"
	"strings"

	"github.com/perigee-edge/perigee/configs"
)

// settingPattern matches a section's heading in the sample node.toml, or a setting with its comment.
var settingPattern = regexp.MustCompile(`(?m)^# --- (.+) ---$|^(?:# .+\n)+([\w.]+) = .+$`)

const settingsHelpIntro = `node.toml configures one node. "perigee node run" reads the file that --config names, or else ./node.toml,
or else ` + systemConfigFile + `. After an edit, "perigee node upgrade" applies it without downtime.

Run "perigee help settings WORD" for the description and the default of each setting with that word in
its name, as in "perigee help settings acme".`

func settingsHelpText() string {
	const width, indent = 100, "\n   "
	text := settingsHelpIntro
	for _, match := range settingPattern.FindAllStringSubmatch(configs.Sample(), -1) {
		heading, name := match[1], match[2]
		if heading != "" {
			text += "\n\n" + heading + ":\n" + indent
			continue
		}

		if column := len(text) - strings.LastIndexByte(text, '\n'); column+len(name) > width {
			text += indent
		}
		text += " " + name
	}
	return text
}

// printSettingsHelp prints the settings whose names contain a word, in the form of a node.toml.
func printSettingsHelp(w io.Writer, word string) error {
	var found []string
	for _, match := range settingPattern.FindAllStringSubmatch(configs.Sample(), -1) {
		if strings.Contains(match[2], word) {
			found = append(found, match[0])
		}
	}
	if len(found) == 0 {
		return usageErrorf("no setting of node.toml has %q in its name: `perigee help settings` lists them", word)
	}

	_, err := fmt.Fprintln(w, strings.Join(found, "\n\n"))
	return err
}
