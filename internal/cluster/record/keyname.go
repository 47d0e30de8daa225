package record

import (
	"fmt"
	"regexp"
)

// Key names are labels for people, and grant nothing. They are optional fields of the Genesis and Token records, which
// earlier releases store and forward without reading them. A new record kind would be rejected by those releases.

var (
	keyNamePattern = regexp.MustCompile(`^[\pL\pN][\pL\pM\pN._@+-]{0,63}$`)
	keyIDPattern   = regexp.MustCompile(`^k[0-9a-f]{16}$`)
)

// CheckKeyName returns an error unless name is a valid name for a key.
func CheckKeyName(name string) error {
	switch {
	case !keyNamePattern.MatchString(name):
		return fmt.Errorf("invalid key name %.80q: use up to 64 letters, digits and the characters . _ @ + -, starting with a letter or digit", name)
	case keyIDPattern.MatchString(name):
		return fmt.Errorf("invalid key name %q: it could be mistaken for a key ID", name)
	}
	return nil
}
