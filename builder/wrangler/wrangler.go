// Package wrangler reads the configuration of a Cloudflare Workers or Pages project: wrangler.json, wrangler.jsonc,
// wrangler.toml, or the build output of Cloudflare's tool cf. It selects an environment and reports the keys that Perigee
// does not support. Package project turns the result into a manifest.
package wrangler

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// Config holds the supported keys. Paths are relative to the directory of File.
type Config struct {
	File                string   `json:"-"`
	Warnings            []string `json:"-"`
	UnsupportedBindings []string `json:"-"` // unsupported bindings that a build has added, whether or not the app uses them
	InheritsTriggers    bool     `json:"-"` // the selected environment has the triggers of the top level
	TopLevelName        string   `json:"-"` // production's name, whichever environment is selected
	HasPreviews         bool     `json:"-"` // the key previews has variables or bindings

	// OwnVariables is set if Vars was written for the selected preview or mode, although that has no section under env.
	OwnVariables bool `json:"-"`

	Jurisdictions []Jurisdiction `json:"-"`

	Name               string   `json:"name"`
	Main               string   `json:"main"`
	CompatibilityDate  string   `json:"compatibility_date"`
	CompatibilityFlags []string `json:"compatibility_flags"`
	WorkersDev         *bool    `json:"workers_dev"`
	Route              any      `json:"route"`
	Routes             []any    `json:"routes"`
	Assets             Assets   `json:"assets"`
	PagesOutput        string   `json:"pages_build_output_dir"`

	Build     Build             `json:"build"`
	Define    map[string]string `json:"define"`
	Alias     map[string]string `json:"alias"`
	Rules     []Rule            `json:"rules"`
	TSConfig  string            `json:"tsconfig"`
	KeepNames bool              `json:"keep_names"`

	Vars         map[string]any              `json:"vars"`
	Secrets      struct{ Required []string } `json:"secrets"`
	StoreSecrets []Binding                   `json:"secrets_store_secrets"`
	KVNamespaces []Binding                   `json:"kv_namespaces"`
	D1Databases  []D1Database                `json:"d1_databases"`
	R2Buckets    []R2Bucket                  `json:"r2_buckets"`
	Hyperdrive   []Binding                   `json:"hyperdrive"`
	Services     []Service                   `json:"services"`
	RateLimits   []RateLimit                 `json:"ratelimits"`
	Datasets     []Dataset                   `json:"analytics_engine_datasets"`
	EmailSenders []EmailSender               `json:"send_email"`
	Queues       Queues                      `json:"queues"`
	Triggers     struct{ Crons []string }    `json:"triggers"`
	Limits       Limits                      `json:"limits"`
	Version      Binding                     `json:"version_metadata"`

	DurableObjects struct{ Bindings []ObjectBinding } `json:"durable_objects"`
	Migrations     []Migration                        `json:"migrations"`
	Exports        map[string]Export                  `json:"exports"`
	Workflows      []Workflow                         `json:"workflows"` // followed by those of Exports
}

// Limits has the limits of a Worker that apply here.
type Limits struct {
	CPUMillis int `json:"cpu_ms"`
}

// Build configures a custom build.
type Build struct {
	Command, Cwd string
	Upload       struct{ Dir, Main string }
}

// Output returns the entry point in a configuration for Wrangler 1, which had no key main, or "".
func (b Build) Output() string {
	if b.Upload.Main == "" {
		return ""
	}
	return filepath.Join(cmp.Or(b.Upload.Dir, "dist"), b.Upload.Main)
}

// Assets configures static files.
type Assets struct {
	Directory, Binding string
	HTMLHandling       string `json:"html_handling"`
	NotFoundHandling   string `json:"not_found_handling"`
	BasePath           string `json:"base_path"`
	RunWorkerFirst     any    `json:"run_worker_first"` // a boolean or a list of patterns
}

// Rule gives the module type of imported files.
type Rule struct {
	Type  string
	Globs []string
}

// Binding is a resource that a Worker accesses as a property of its env argument.
type Binding struct{ Binding, ID string }

// D1Database is a binding to a SQL database.
type D1Database struct {
	Binding           string
	Name              string `json:"database_name"`
	ID                string `json:"database_id"`
	MigrationsDir     string `json:"migrations_dir"`
	MigrationsPattern string `json:"migrations_pattern"` // starts with MigrationsDir
	MigrationsTable   string `json:"migrations_table"`
}

// R2Bucket is a binding to a blob store.
type R2Bucket struct {
	Binding string
	Name    string `json:"bucket_name"`
}

// Dataset is a binding to Analytics Engine.
type Dataset struct{ Binding, Dataset string }

// EmailSender is a binding that sends mail. A list that is nil allows every address.
type EmailSender struct {
	Name                string
	Destination         string   `json:"destination_address"`
	AllowedDestinations []string `json:"allowed_destination_addresses"`
	AllowedSenders      []string `json:"allowed_sender_addresses"`
}

// Service is a binding to another Worker.
type Service struct {
	Binding, Service, Entrypoint string
	Environment                  string // Load has already added it to Service
	Props                        map[string]any
	IsForPreviews                bool `json:"-"` // the key previews names it
}

// Queues lists the queues that a Worker sends to and receives from.
type Queues struct {
	Producers []struct {
		Binding, Queue string
		DeliveryDelay  int `json:"delivery_delay"` // seconds
	}
	Consumers []Consumer
}

// Consumer configures the delivery of a queue to queue().
type Consumer struct {
	Queue, Type     string
	MaxBatchSize    int    `json:"max_batch_size"`
	MaxRetries      *int   `json:"max_retries"`
	MaxConcurrency  int    `json:"max_concurrency"`
	RetryDelay      *int   `json:"retry_delay"` // seconds
	DeadLetterQueue string `json:"dead_letter_queue"`
}

// defaultServiceEnvironment is the name by which a service binding selects the top level of another Worker.
const defaultServiceEnvironment = "production"

// redirectFile points to a configuration that a framework's build has generated. That configuration takes precedence.
const redirectFile = ".wrangler/deploy/config.json"

// Find returns the file that makes a directory a Wrangler project, or "".
func Find(dir string) string {
	for _, name := range []string{redirectFile, "wrangler.json", "wrangler.jsonc", "wrangler.toml"} {
		if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
			return filepath.Join(dir, name)
		}
	}
	return ""
}

// Load reads the configuration in a directory for an environment ("" = the top level). Unsupported bindings are
// errors unless ignore lists their names. After such an error, it also returns the configuration, so that the caller
// can report the other obstacles with it.
func Load(dir, environment string, ignore []string) (*Config, error) {
	return load(dir, environment, ignore, false)
}

// LoadPreview is like Load, but also applies the key previews.
func LoadPreview(dir, environment string, ignore []string) (*Config, error) {
	return load(dir, environment, ignore, true)
}

func load(dir, environment string, ignore []string, isPreview bool) (*Config, error) {
	file, generated, err := followRedirect(dir)
	if err != nil {
		return nil, err
	}
	keys, err := readConfigFile(file)
	if err != nil {
		return nil, err
	}
	if generated {
		if built, _ := keys["targetEnvironment"].(string); environment != "" && built != environment && keys["env"] == nil {
			return nil, fmt.Errorf("%s was not built for the environment %q: build again with CLOUDFLARE_ENV=%[2]s", file, environment)
		} else if built == environment {
			environment = ""
		}
	}
	c := &Config{File: file, InheritsTriggers: inheritsTriggers(keys, environment), TopLevelName: topLevelName(keys)}
	if err := selectEnvironment(keys, environment); err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}

	previews, _ := keys["previews"].(map[string]any)
	delete(keys, "previews")
	c.HasPreviews = changesProgram(previews)
	if !isPreview {
		previews = nil
	}
	return c.decode(keys, previews, ignore, generated)
}

// decode completes a configuration from the keys of one environment and its previews, which may be nil. Its results are
// those of Load.
func (c *Config) decode(keys, previews map[string]any, ignore []string, generated bool) (*Config, error) {
	moveUnsafeRateLimits(keys)
	c.Jurisdictions = slices.Concat(findJurisdictions(keys), findJurisdictions(previews))
	c.applyPreviews(keys, previews)

	unsupported := c.checkKeys(keys, ignore, generated)
	text, err := json.Marshal(keys)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", c.File, err)
	}
	if err := strict.DecodeJSONC(c.File, text, c); err != nil {
		return nil, errors.Join(unsupported, err)
	}

	c.checkFlags(ignore)
	c.addExportedWorkflows()
	for i, s := range c.Services {
		c.Services[i].IsForPreviews = slices.Contains(collectFieldValues(previews["services"], "binding"), s.Binding)
		if s.Environment != "" && s.Environment != defaultServiceEnvironment {
			c.Services[i].Service += "-" + s.Environment
		}
	}
	for i, b := range c.DurableObjects.Bindings {
		if b.Script != "" && b.Environment != "" && b.Environment != defaultServiceEnvironment {
			c.DurableObjects.Bindings[i].Script += "-" + b.Environment
		}
	}
	return c, unsupported
}

// followRedirect returns the configuration file to use, and whether a build generated it.
func followRedirect(dir string) (file string, generated bool, err error) {
	if file = Find(dir); file != filepath.Join(dir, redirectFile) {
		return file, false, nil
	}
	var redirect struct{ ConfigPath string }
	if err := strict.ReadJSONC(file, &redirect); err != nil {
		return "", false, err
	}
	target := redirect.ConfigPath
	if !filepath.IsAbs(target) {
		target = filepath.Join(filepath.Dir(file), target)
	}
	if _, err := os.Stat(target); errors.Is(err, fs.ErrNotExist) {
		return "", false, fmt.Errorf("%s points to %s, which does not exist: build the project again, or delete %[1]s", file, target)
	}
	return target, true, nil
}

func readConfigFile(file string) (keys map[string]any, err error) {
	if filepath.Ext(file) != ".toml" {
		err = strict.ReadJSONC(file, &keys)
		return keys, err
	}
	text, err := strict.ReadThirdPartyConfig(file)
	if err != nil {
		return nil, err
	}
	err = strict.DecodeThirdPartyTOML(file, text, &keys)
	return keys, err
}

// selectEnvironment applies an environment's keys. As in Wrangler, variables and bindings are not inherited, and the
// default name is NAME-ENVIRONMENT.
func selectEnvironment(keys map[string]any, environment string) error {
	all, _ := keys["env"].(map[string]any)
	delete(keys, "env")
	if environment == "" {
		return nil
	}
	selected, ok := all[environment].(map[string]any)
	if !ok {
		return fmt.Errorf("environment %q is not defined (found: %s)", environment, strings.Join(slices.Sorted(maps.Keys(all)), ", "))
	}
	maps.DeleteFunc(keys, func(key string, _ any) bool { return !isInheritedKey(key) })
	if name, ok := keys["name"].(string); ok {
		keys["name"] = name + "-" + environment
	}
	maps.Copy(keys, selected)
	return nil
}
