package strict

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/pelletier/go-toml/v2"
	"github.com/tailscale/hujson"
)

// maxThirdPartyConfigBytes limits the configuration files of other tools.
const maxThirdPartyConfigBytes = 1 << 20

// MaxSourceBytes limits the files of a source program together, and therefore each of them.
const MaxSourceBytes = 256 << 20

// ErrTooLarge is the error for a file that exceeds its size limit.
var ErrTooLarge = errors.New("larger than the limit")

// ReadThirdPartyConfig reads a configuration file of another tool, such as package.json, without its byte order mark.
func ReadThirdPartyConfig(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b, err := readAtMost(f, path, maxThirdPartyConfigBytes)
	return NormalizeEncoding(b), err
}

// ReadSource reads a file of a project, unless it is too large to be part of a program.
func ReadSource(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return readAtMost(f, path, MaxSourceBytes)
}

// readAtMost refuses a large file without reading it. A pipe or a device has no size, so reading is limited too.
func readAtMost(f fs.File, name string, limit int64) ([]byte, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if info.Size() <= limit {
		if b, err := io.ReadAll(io.LimitReader(f, limit+1)); int64(len(b)) <= limit {
			return b, err
		}
	}
	return nil, fmt.Errorf("%s is %w of %d MiB", name, ErrTooLarge, limit>>20)
}

// DecodeThirdPartyTOML decodes a TOML file of another tool. Unknown keys are allowed. The file name is only for errors.
func DecodeThirdPartyTOML(file string, b []byte, v any) error {
	if isTOMLTooDeep(b) {
		return fmt.Errorf("%s: %w", file, ErrTooDeep)
	}
	err := toml.Unmarshal(b, v)
	if syntax, ok := errors.AsType[*toml.DecodeError](err); ok {
		line, column := syntax.Position()
		file = fmt.Sprintf("%s:%d:%d", file, line, column)
		if text := describeStrayCharacter(b, syntax); text != "" {
			err = errors.New(text)
		}
	}
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	return nil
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
	if isJSONCTooDeep(b) {
		return fmt.Errorf("%s: %w", file, ErrTooDeep)
	}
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
