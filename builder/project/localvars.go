package project

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/perigee-edge/perigee/builder/dotenv"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// LocalVariables describes the values that a project got from files such as .env. Only `perigee dev` reads those.
type LocalVariables struct {
	Files      []string          // the files that exist, in order of increasing precedence
	Secrets    map[string]string // values for the manifest's secrets; all other values are in the manifest's variables
	Undeclared []string          // names that a deployed function would not have
	Problems   strict.Problems   // entries that were skipped

	SkippedPassword string // the value of password_secret, if the files lack that secret and the key was therefore removed
}

// localVariableFiles returns the names of the files with local values, in order of increasing precedence.
func localVariableFiles(environment string) []string {
	if environment == "" {
		return []string{".env", ".env.local", ".dev.vars"}
	}
	return []string{".env", ".env.local", ".dev.vars", ".env." + environment, ".dev.vars." + environment}
}

// applyLocalVariables reads the files with local values. An invalid entry is skipped instead of being an error, because
// the files are often shared with other tools.
func (p *Project) applyLocalVariables() error {
	local, values := &p.Local, map[string]string{}
	for _, name := range localVariableFiles(p.selectedEnvironment) {
		file := filepath.Join(p.Dir, name)
		if isDir(file) { // .env is also a common name for a Python virtual environment
			continue
		}
		text, err := strict.ReadThirdPartyConfig(file)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return err
		}
		entries, problems := dotenv.Parse(file, text)
		local.Files, local.Problems = append(local.Files, file), append(local.Problems, problems...)
		for _, e := range entries {
			values[e.Name] = e.Value
		}
	}
	m, config := p.Manifest, &p.jsRuntimeConfig
	local.Secrets = map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		switch kind := p.bindingByName(name).Type; {
		case slices.Contains(m.SecretNames(), name):
			if values[name] != "" {
				local.Secrets[name] = values[name]
			}
		case kind != "" && kind != bindJSON:
			local.Problems.Add(name, "the project has a %s binding of this name: rename the variable", kind)
		default:
			if !p.hasVariable(name) {
				local.Undeclared = append(local.Undeclared, name)
			}
			config.Bindings = slices.DeleteFunc(config.Bindings, func(b binding) bool { return b.Name == name }) // the value is text, not JSON
			delete(m.Env, name)
			p.setVariable(name, values[name])
		}
	}

	if local.Secrets[m.PasswordSecret] == "" {
		local.SkippedPassword, m.PasswordSecret = m.PasswordSecret, ""
	}
	return nil
}

// checkNoLocalVariables returns an error if a program includes or imports a file such as .env, directly or through a
// symbolic link.
func checkNoLocalVariables(inputs []string) error {
	for _, file := range inputs {
		if real, _ := filepath.EvalSymlinks(file); dotenv.IsFile(file) || dotenv.IsFile(real) { // real is empty for a generated module
			return fmt.Errorf("%s may contain passwords and is never deployed: do not include or import it, and upload its values with `perigee secret import`", file)
		}
	}
	return nil
}

// minEmbeddedFileBytes keeps a short file such as "PORT=8080" from matching unrelated text in a module.
const minEmbeddedFileBytes = 16

// embeddedVariableWarnings warns if a module contains a file such as .env from the project's directory, as it does
// after //go:embed or include_str!. This is not an error, because earlier releases deployed such modules.
func (p *Project) embeddedVariableWarnings(wasm []byte) (warnings []string) {
	entries, _ := os.ReadDir(p.Dir) // the compiler cannot have read an unreadable file either
	for _, entry := range entries {
		if file := filepath.Join(p.Dir, entry.Name()); dotenv.IsFile(file) && entry.Type().IsRegular() {
			if text, _ := strict.ReadSource(file); len(text) >= minEmbeddedFileBytes && bytes.Contains(wasm, text) {
				warnings = append(warnings, fmt.Sprintf("the module embeds %s, so its values are stored unencrypted on the nodes: upload passwords with `perigee secret import` instead", entry.Name()))
			}
		}
	}
	return warnings
}
