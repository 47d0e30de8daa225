package configs

import _ "embed"

//go:embed node.toml
var sampleText string

// Sample returns a node.toml that has every setting with its default and a comment.
func Sample() string { return sampleText }
