package perigee

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"
	"time"
)

// Environment marks a function as a copy of another one, such as its staging copy or the preview of a branch. The copy
// is an ordinary function with its own name, and therefore has its own routes, secrets and state. The zero Environment
// means production.
type Environment struct {
	Of     string   `json:"of"`               // name of the production function, which need not be deployed
	Name   string   `json:"name"`             // PreviewEnvironment for a preview
	Branch string   `json:"branch,omitempty"` // set only for a preview
	TTL    Duration `json:"ttl,omitempty"`    // time from a preview's latest deployment until it expires
}

// PreviewEnvironment is the Environment.Name of every preview.
const PreviewEnvironment = "preview"

// Limits of Environment.TTL.
const (
	MinPreviewTTL     = Duration(time.Second)
	DefaultPreviewTTL = Duration(7 * 24 * time.Hour)
	MaxPreviewTTL     = Duration(90 * 24 * time.Hour)
)

// PreviewSecretsOwner returns the name under which the secrets for all previews of a function are stored. No preview can
// have that name, and a key scope such as shop-preview-* covers it.
func PreviewSecretsOwner(function string) string { return function + previewSecretsSuffix }

const previewSecretsSuffix = "-preview-shared"

// IsPreview reports whether the environment is a preview.
func (e Environment) IsPreview() bool { return e.Branch != "" }

// FunctionName returns the name of the environment's function: OF-NAME, or OF-preview-BRANCH-HASH for a preview.
// BRANCH is shortened and reduced to the characters of a DNS label, so HASH is what tells branches apart.
func (e Environment) FunctionName() (string, error) {
	name := e.Of + "-" + e.Name
	if e.IsPreview() {
		sum := sha256.Sum256([]byte(e.Branch))
		hash := "-" + hex.EncodeToString(sum[:4])
		for _, word := range strings.FieldsFunc(strings.ToLower(e.Branch), func(r rune) bool { return (r < 'a' || r > 'z') && (r < '0' || r > '9') }) {
			name += "-" + word
		}
		keep := max(len(e.Of+"-"+e.Name), min(len(name), MaxLabel-len(hash)))
		name = strings.TrimSuffix(name[:keep], "-") + hash
	}
	if err := CheckLabel(name); err != nil {
		return "", fmt.Errorf("cannot name the function for %s: %w", e, err)
	}
	return name, nil
}

// String describes the environment for messages.
func (e Environment) String() string {
	if e.IsPreview() {
		return fmt.Sprintf("the preview of %s for the branch %q", e.Of, e.Branch)
	}
	return fmt.Sprintf("the environment %s of %s", e.Name, e.Of)
}
