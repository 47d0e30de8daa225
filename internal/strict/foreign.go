package strict

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/tailscale/hujson"
)

// maxThirdPartyConfigBytes limits the configuration files of other tools.
const maxThirdPartyConfigBytes = 1 << 20

// ReadThirdPartyConfig reads a configuration file of another tool, such as package.json, without its byte order mark.
func ReadThirdPartyConfig(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, maxThirdPartyConfigBytes+1))
	if len(b) > maxThirdPartyConfigBytes {
		return nil, fmt.Errorf("%s is larger than %d MiB", path, maxThirdPartyConfigBytes>>20)
	}
	return NormalizeEncoding(b), err
}

// ReadJSONC reads a JSON file that may have comments and trailing commas. Unknown keys are allowed.
func ReadJSONC(path string, v any) error {
	b, err := ReadThirdPartyConfig(path)
	if err != nil {
		return err
	}
	return DecodeJSONC(path, b, v)
}

// DecodeJSONC is ReadJSONC for text in memory. The file name is only for errors.
func DecodeJSONC(file string, b []byte, v any) error {
	b, err := hujson.Standardize(append(bytes.Clone(b), '\n')) // a final line comment needs its newline
	if err == nil {
		err = json.Unmarshal(b, v)
	}
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return fmt.Errorf("%s: %s: unexpected JSON %s", file, wrong.Field, wrong.Value)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	return nil
}
