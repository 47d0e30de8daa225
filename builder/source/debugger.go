package source

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/url"
	"path"
	"path/filepath"
	"strings"
)

// debuggerSourceMap returns the comment that gives a script its source map. Editors find files by their absolute URLs, and
// browsers, which cannot read those, show the included text. Stepping skips Perigee's own modules.
func debuggerSourceMap(sourceMap []byte, dir string) (string, error) {
	var m struct {
		Version        int       `json:"version"`
		Sources        []string  `json:"sources"`
		SourcesContent []*string `json:"sourcesContent"`
		IgnoreList     []int     `json:"ignoreList"`
		Names          []string  `json:"names"`
		Mappings       string    `json:"mappings"`
	}
	if err := json.Unmarshal(sourceMap, &m); err != nil {
		return "", fmt.Errorf("read the source map: %w", err)
	}

	project := url.URL{Scheme: "file", Path: path.Join("/", filepath.ToSlash(dir)) + "/"}
	for i, source := range m.Sources {
		if strings.HasPrefix(source, embeddedNamespace+":") {
			m.IgnoreList = append(m.IgnoreList, i)
		} else if file, err := project.Parse(source); err == nil {
			m.Sources[i] = file.String()
		}
	}

	text, err := json.Marshal(m)
	return "\n//# sourceMappingURL=data:application/json;base64," + base64.StdEncoding.EncodeToString(text) + "\n", err
}
