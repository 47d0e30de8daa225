package perigee

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Container configures a function that runs as a native process from an OCI image, instead of as WebAssembly.
type Container struct {
	Image         string   `toml:"image" json:"image"`                 // a registry reference, "docker-archive:FILE" or "oci:DIR"; read only on the author's machine
	Add           string   `toml:"add" json:"add,omitempty"`           // directory that is appended to the image as /app; "" = none
	Entrypoint    []string `toml:"entrypoint" json:"-"`                // replaces the image's ENTRYPOINT and drops its CMD; nil = the image's
	Command       []string `toml:"command" json:"-"`                   // replaces the image's CMD; nil = the image's
	Workdir       string   `toml:"workdir" json:"-"`                   // working directory; "" = /app with Add, otherwise the image's
	Port          int      `toml:"port" json:"-"`                      // TCP port of the server; 0 = the only one that the image exposes, or DefaultContainerPort
	Architectures []string `toml:"architectures" json:"-"`             // architectures to deploy; nil = those of the cluster's nodes that the image has
	Protocol      string   `toml:"protocol" json:"protocol,omitempty"` // one of the Protocol constants; "" = ProtocolHTTP
	Startup       Duration `toml:"startup" json:"startup,omitempty"`   // time for an instance to become ready; 0 = DefaultContainerStartup
	Idle          Duration `toml:"idle" json:"idle,omitempty"`         // time without requests until an instance stops; 0 = DefaultContainerIdle

	Spread        bool     `toml:"spread" json:"spread,omitempty"`                // every replica runs an instance, instead of only one
	RunEntrypoint []string `toml:"run_entrypoint" json:"run_entrypoint,omitzero"` // replaces the entry point for commands; empty = none, nil = the container's
	Unbuffered    bool     `toml:"unbuffered" json:"unbuffered,omitempty"`        // bodies pass at the speed of their client

	AddTo   string   `toml:"add_to" json:"-"`                  // where Add goes instead of /app
	Files   string   `toml:"files" json:"files,omitempty"`     // where written files are: FilesOnDisk or FilesInMemory; "" = on disk
	Disk    Bytes    `toml:"disk" json:"disk,omitempty"`       // the limit for an instance's files on disk; 0 = DefaultContainerDisk
	Scratch []string `toml:"scratch" json:"scratch,omitempty"` // files and directories whose content may be lost

	Images []Image       `toml:"-" json:"images,omitempty"` // the build lists one for each architecture; their commands and variables are in the bundle
	Events *LambdaEvents `toml:"-" json:"events,omitempty"` // the build sets this for ProtocolLambda
}

// Values of Container.Protocol.
const (
	ProtocolHTTP   = "http"
	ProtocolH2C    = "h2c"
	ProtocolLambda = "lambda"
	ProtocolNone   = "none" // a background worker, which takes no requests
)

// Values of Container.Files.
const (
	FilesOnDisk   = "disk"
	FilesInMemory = "memory"
)

// Defaults for the omitted keys of a container function.
const (
	DefaultContainerPort    = 8080
	DefaultContainerStartup = Duration(time.Minute)
	DefaultContainerIdle    = Duration(5 * time.Minute)
	DefaultContainerMemory  = 512 * MiB
	DefaultContainerDisk    = 10 * GiB
)

// StartupTimeout returns Startup or its default.
func (c *Container) StartupTimeout() time.Duration {
	return time.Duration(cmp.Or(c.Startup, DefaultContainerStartup))
}

// IdleTimeout returns Idle or its default.
func (c *Container) IdleTimeout() time.Duration {
	return time.Duration(cmp.Or(c.Idle, DefaultContainerIdle))
}

// ImageFor returns the image for an architecture, or nil.
func (c *Container) ImageFor(arch string) *Image {
	for i := range c.Images {
		if c.Images[i].Arch == arch {
			return &c.Images[i]
		}
	}
	return nil
}

// IsBackgroundWorker reports whether the function is a container with ProtocolNone.
func (m *Manifest) IsBackgroundWorker() bool {
	return m.Container != nil && m.Container.Protocol == ProtocolNone
}

// NeedsSandbox reports whether the function's requests run in a process of the sandbox service, in a container or on V8.
func (m *Manifest) NeedsSandbox() bool { return m.Container != nil || m.RunsOnV8() }

// ProcessMemory returns the memory limit of that process. On V8, Limits.Memory is for the program's own data, and the
// process needs further room for garbage, compiled code and buffers.
func (m *Manifest) ProcessMemory() Bytes {
	if m.RunsOnV8() {
		return 2*cmp.Or(m.Limits.Memory, DefaultMemory) + 256*MiB
	}
	return cmp.Or(m.Limits.Memory, DefaultContainerMemory)
}

// Layers returns the layers of all architectures, without duplicates. A WebAssembly function has none.
func (m *Manifest) Layers() (layers []Layer) {
	if m.Container == nil {
		return nil
	}
	for _, image := range m.Container.Images {
		for _, l := range image.Layers {
			if !slices.Contains(layers, l) {
				layers = append(layers, l)
			}
		}
	}
	return layers
}

// Image is the file system of a container for one architecture.
type Image struct {
	Arch   string  `json:"arch"`         // the architecture in Go's notation: "amd64" or "arm64"
	ID     string  `json:"id,omitempty"` // the OCI digest of the configuration of Container.Image, which Docker calls the image ID
	Layers []Layer `json:"layers"`       // the lowest layer comes first, and none appears twice
}

// Unpacked returns the size of all layers without compression.
func (i *Image) Unpacked() (size Bytes) {
	for _, l := range i.Layers {
		size += l.Unpacked
	}
	return size
}

// Layer is a gzip-compressed tar archive with OCI whiteouts. Functions that have the same layer share one copy.
type Layer struct {
	Digest   Digest `json:"digest"`   // the digest of the compressed bytes
	Size     Bytes  `json:"size"`     // the number of compressed bytes
	Unpacked Bytes  `json:"unpacked"` // the size of the tar archive, with sparse files at their full size
	Proof    Digest `json:"proof"`    // shows that the author of this function has the content, and not just its digest
}

// ContainerSupport describes the containers that a node can run. The zero value means none.
type ContainerSupport struct {
	Arch     string `json:"arch"`                // the node's architecture, as in Image.Arch
	MaxImage Bytes  `json:"max_image,omitempty"` // the limit for Image.Unpacked; 0 = none
	Memory   Bytes  `json:"memory,omitempty"`    // the memory for all instances together; 0 = not reported
	Workerd  string `json:"workerd,omitempty"`   // the version of workerd; "" = the node has none
}

// LambdaEvents says how requests and triggers become the events of a container with ProtocolLambda.
type LambdaEvents struct {
	HTTP     string          `json:"http,omitempty"` // the value of Lambda.HTTP
	Routes   []LambdaRoute   `json:"routes,omitempty"`
	Triggers []LambdaTrigger `json:"triggers,omitempty"`
}

// LambdaRoute is an HTTP event source of a Lambda template.
type LambdaRoute struct {
	Method  string `json:"method,omitempty"`
	Path    string `json:"path,omitempty"`
	Version string `json:"version,omitempty"`
	Gateway string `json:"gateway,omitempty"`
}

// LambdaTrigger is a schedule or a queue of a Lambda template.
type LambdaTrigger struct {
	Kind  string `json:"kind,omitempty"`
	ID    string `json:"id,omitempty"`
	Path  string `json:"path,omitempty"`
	Name  string `json:"name,omitempty"`
	Input string `json:"input,omitempty"`
}

// Database configures a replicated SQLite database, which is stored where the function's placement allows.
type Database struct {
	File    string `toml:"file" json:"file,omitempty"`       // path at which a Python or Go program opens it, or with Many their folder; "" = none
	Binding string `toml:"binding" json:"binding,omitempty"` // name in a JavaScript program's env; "" = the database's name
	Size    Bytes  `toml:"size" json:"size,omitempty"`       // size limit; 0 = the default
	Reads   string `toml:"reads" json:"reads,omitempty"`     // overrides Manifest.Reads; "" = the function's setting

	Migrations      string `toml:"migrations" json:"migrations,omitempty"`             // directory of SQL files that a deploy applies; "" = none
	MigrationsTable string `toml:"migrations_table" json:"migrations_table,omitempty"` // table that records them; "" = d1_migrations

	ID               string   `toml:"id" json:"id,omitempty"`                               // Wrangler's database_id; only one function may own a database with this ID
	Function         string   `toml:"function" json:"function,omitempty"`                   // the function that owns the database; "" = this one
	AllowedFunctions []string `toml:"allowed_functions" json:"allowed_functions,omitempty"` // other functions that may bind it; * is a wildcard

	History     Duration `toml:"history" json:"history,omitempty"`           // how long earlier versions can be restored; 0 = the default
	HistorySize Bytes    `toml:"history_size" json:"history_size,omitempty"` // size limit of those versions; 0 = the default

	StoredAs string `toml:"stored_as" json:"stored_as,omitempty"` // name under which the data is stored, which a renamed database keeps; "" = its name

	Many         bool `toml:"many" json:"many,omitempty"`                   // there is one database for each tenant, and the other keys apply to each
	MaxDatabases int  `toml:"max_databases" json:"max_databases,omitempty"` // limit of the number of tenants; 0 = DefaultMaxDatabases

	RouteBy string `toml:"route_by" json:"route_by,omitempty"` // where a request names its tenant, to run beside that database: "subdomain", or a path such as "/teams/*"
}

// DefaultMaxDatabases is the default of Database.MaxDatabases.
const DefaultMaxDatabases = 10_000

// HasTenants reports whether the function declares a database for each tenant.
func (m *Manifest) HasTenants() bool {
	for _, d := range m.SQL {
		if d.Many {
			return true
		}
	}
	return false
}

// tenantNamespacePrefix has a colon, which a manifest allows neither in the name of a class nor in its key namespace.
const tenantNamespacePrefix = "sql:"

// TenantNamespace returns the namespace of objects that holds the tenants' databases of a declaration, given its stored name.
func TenantNamespace(stored string) string { return tenantNamespacePrefix + stored }

// TenantsOfNamespace is the inverse of TenantNamespace. It reports false for any other namespace.
func TenantsOfNamespace(namespace string) (stored string, ok bool) {
	return strings.CutPrefix(namespace, tenantNamespacePrefix)
}

// tenantNamePattern matches one label of a host name. Resolvers refuse a label that ends with a hyphen.
var tenantNamePattern = regexp.MustCompile(`^[a-z0-9]([a-z0-9_-]{0,61}[a-z0-9_])?$`)

// CheckTenantName returns an error unless a text can be the name of a tenant.
func CheckTenantName(name string) error {
	if !tenantNamePattern.MatchString(name) {
		return fmt.Errorf("invalid tenant name %.80q: use 1 to 63 lower-case letters, digits, - and _, starting with a letter or digit and not ending with -", name)
	}
	return nil
}

// BlobStore configures a store of files, which is kept where the function's placement allows.
type BlobStore struct {
	Binding string `toml:"binding" json:"binding,omitempty"` // name in a JavaScript program's env; "" = the store's name
	Store   string `toml:"store" json:"store,omitempty"`     // "s3:NAME" for an S3 service of the node configuration; "" = stored on the Perigee nodes
	Size    Bytes  `toml:"size" json:"size,omitempty"`       // size limit on the Perigee nodes; 0 = the default
	Reads   string `toml:"reads" json:"reads,omitempty"`     // overrides Manifest.Reads; "" = the function's setting

	Function         string    `toml:"function" json:"function,omitempty"`                   // the function that owns the store; "" = this one
	AllowedFunctions *[]string `toml:"allowed_functions" json:"allowed_functions,omitempty"` // other functions that may bind it; * is a wildcard; a pointer keeps BlobStore comparable

	StoredAs string `toml:"stored_as" json:"stored_as,omitempty"` // name under which the data is stored, which a renamed store keeps; "" = its name
}

// ObjectClass configures a class of Durable Objects. Manifest.ObjectPlacement says where its objects live.
type ObjectClass struct {
	Bindings  []string `toml:"bindings" json:"bindings,omitempty"`   // names of the class in a JavaScript program's env
	Namespace string   `toml:"namespace" json:"namespace,omitempty"` // name under which the objects are stored, which a renamed class keeps; "" = the class's name
	Deleted   bool     `toml:"deleted" json:"deleted,omitempty"`     // the class is gone, and its objects may be removed
	Size      Bytes    `toml:"size" json:"size,omitempty"`           // size limit of each object's storage; 0 = the default

	History     Duration `toml:"history" json:"history,omitempty"`           // how long earlier versions can be restored; 0 = the default
	HistorySize Bytes    `toml:"history_size" json:"history_size,omitempty"` // size limit of those versions, for all objects in one cell; 0 = the default

	Function         string   `toml:"function" json:"function,omitempty"`                   // the function that implements the class; "" = this one
	AllowedFunctions []string `toml:"allowed_functions" json:"allowed_functions,omitempty"` // other functions that may bind it; * is a wildcard
}

// UnlimitedHistory as ObjectClass.HistorySize lifts the limit on the sum of a class's histories. Each object keeps its default
// limit, and history still gives way on a short disk. Revisions from before release 0.8 have this value.
const UnlimitedHistory Bytes = 1 << 60

// OwnHistorySize returns the size that the owner has chosen for the history, or 0 if there is none.
func (c ObjectClass) OwnHistorySize() Bytes {
	if c.HistorySize == UnlimitedHistory {
		return 0
	}
	return c.HistorySize
}

// HasObjects reports whether the function implements a class of Durable Objects.
func (m *Manifest) HasObjects() bool {
	for _, c := range m.Objects {
		if c.Function == "" && !c.Deleted {
			return true
		}
	}
	return false
}

// Values of Manifest.ObjectPlacement.
const (
	ObjectsNearUsers = "users"   // each object starts near its first caller, and follows its users
	ObjectsAtPrimary = "primary" // new objects start at the function's primary, and no object moves by itself
)

// UsesCells reports whether the function has data that can be in further cells: Durable Objects, or tenants' databases.
func (m *Manifest) UsesCells() bool { return m.HasObjects() || m.HasTenants() }

// PlacesObjects reports whether each of the function's Durable Objects and tenants' databases is placed by itself. Those that
// an earlier revision has placed exist whatever the result.
func (m *Manifest) PlacesObjects() bool {
	if !m.UsesCells() || m.Replication == ReplicationAsync { // a move relies on commits that survive a failover
		return false
	}
	return m.ObjectPlacement != ObjectsAtPrimary
}

// RunsAtPrimary reports whether some of the function's code must run at its primary, whoever the caller is.
func (m *Manifest) RunsAtPrimary() bool { return m.Isolation == "single" || m.HasObjects() }

// Assets routes requests to the static files of a source program by the rules of Cloudflare Workers.
// The rules apply if any field is set.
type Assets struct {
	HTMLHandling     string   `toml:"html_handling" json:"html_handling,omitempty"`           // "auto-trailing-slash" (the default), "force-trailing-slash", "drop-trailing-slash" or "none"
	NotFoundHandling string   `toml:"not_found_handling" json:"not_found_handling,omitempty"` // "none" (the default), "single-page-application" or "404-page"
	RunWorkerFirst   []string `toml:"run_worker_first" json:"run_worker_first,omitempty"`     // path patterns that always run the program; "!" starts an exception
	NoNavigation     bool     `toml:"-" json:"no_navigation,omitempty"`                       // browser navigations without a file run the program, as before compatibility date 2025-04-01
	Pages            bool     `toml:"-" json:"pages,omitempty"`                               // use the default headers and the redirect status of Cloudflare Pages
	BasePath         string   `toml:"-" json:"base_path,omitempty"`                           // the prefix of the files' URLs, without a trailing slash; "" = none
}

// IsZero reports whether no field is set.
func (a Assets) IsZero() bool {
	return a.HTMLHandling == "" && a.NotFoundHandling == "" && len(a.RunWorkerFirst) == 0 && !a.NoNavigation && !a.Pages && a.BasePath == ""
}

// StoreJurisdiction confines the data behind one of a Worker's bindings to a group of regions.
type StoreJurisdiction struct {
	Binding string `json:"binding"`
	Group   string `json:"group"`
	Owner   string `json:"owner,omitempty"` // the function that keeps the data; "" = the Worker itself
}

// Lambda configures a program that exports an AWS Lambda handler. It is applied when the program is bundled.
type Lambda struct {
	Handler string `toml:"handler"` // name of the export; "" = "handler" or "lambdaHandler"
	HTTP    string `toml:"http"`    // payload format of HTTP events: "2.0" (the default), "1.0" or "alb"; "off" = triggers only
}

// Wrangler controls how the Wrangler configuration beside a manifest is read. It is applied when the program is
// bundled.
type Wrangler struct {
	Environment string            `toml:"environment"` // section under "env" to use; "" = the top level
	Ignore      []string          `toml:"ignore"`      // unsupported bindings and APIs that the program can run without
	Queues      map[string]string `toml:"queues"`      // for each queue that is consumed elsewhere, the consuming function

	Bindings    map[string]string `toml:"bindings"`     // for each binding that the project supplies, the module that exports it
	EmailSecret string            `toml:"email_secret"` // the secret with which a mail server posts messages for email(); "" = no mail
	EmailSender string            `toml:"email_sender"` // the module through which email() forwards and replies

	LateCalls bool `toml:"late_calls"` // on V8, the timers that a request leaves behind may make calls at any time
}

// Keys of Manifest.Adopt. Each is a kind of setting in the files that a project has for another platform.
const (
	AdoptVariables = "variables"
	AdoptCommands  = "commands"
	AdoptHealth    = "health"
	AdoptSchedules = "schedules"
	AdoptTimeZone  = "time_zone"
	AdoptDisk      = "disk"
)

// Declines reports whether the manifest turns a kind of setting off.
func (m *Manifest) Declines(kind string) bool {
	accepts, isDecided := m.Adopt[kind]
	return isDecided && !accepts
}

// IgnoresTZ reports whether the function sets a time zone that it does not get. Only containers have another one than UTC.
func (m *Manifest) IgnoresTZ() bool {
	return m.Container == nil && !IsUTC(m.Env["TZ"]) && !m.Declines(AdoptTimeZone)
}

// IsUTC reports whether a value of the variable TZ means UTC.
func IsUTC(zone string) bool {
	name := strings.TrimPrefix(strings.TrimPrefix(zone, ":"), "Etc/")
	return slices.Contains([]string{"", "UTC", "UTC0", "GMT", "GMT0", "UCT", "UNIVERSAL", "ZULU"}, strings.ToUpper(name))
}

// Workflow configures a class whose steps survive crashes and deploys. Each of its instances is a Durable Object of the class
// WorkflowClass(name), which the build adds to Manifest.Objects.
type Workflow struct {
	Class     string   `toml:"class" json:"class,omitempty"`         // the export that extends WorkflowEntrypoint
	Bindings  []string `toml:"bindings" json:"bindings,omitempty"`   // names of the Workflow in a JavaScript program's env
	Schedules []string `toml:"schedules" json:"schedules,omitempty"` // crontab expressions that each start an instance
	Steps     int      `toml:"steps" json:"steps,omitempty"`         // limit of the steps of an instance; 0 = 10,000

	SuccessRetention Duration `toml:"success_retention" json:"success_retention,omitempty"` // how long a complete or terminated instance is kept; 0 = 30 days
	ErrorRetention   Duration `toml:"error_retention" json:"error_retention,omitempty"`     // how long a failed instance is kept; 0 = 30 days

	Jurisdiction string `toml:"jurisdiction" json:"jurisdiction,omitempty"` // "eu" or "fedramp"; "" = none

	Function         string   `toml:"function" json:"function,omitempty"`                   // the function that implements the Workflow; "" = this one
	AllowedFunctions []string `toml:"allowed_functions" json:"allowed_functions,omitempty"` // other functions that may bind it; * is a wildcard
}

// ImplementsWorkflow reports whether the function runs a Workflow, and does not only bind those of others.
func (m *Manifest) ImplementsWorkflow() bool {
	for _, w := range m.Workflows {
		if w.Class != "" {
			return true
		}
	}
	return false
}

// workflowClassPrefix has a hyphen, so that no class of a program can begin with it.
const workflowClassPrefix = "workflow-"

// WorkflowClass returns the class of Durable Objects that holds a Workflow's instances. It is also their namespace.
func WorkflowClass(name string) string { return workflowClassPrefix + name }

// WorkflowOfClass is the inverse of WorkflowClass. It reports false for any other class or namespace.
func WorkflowOfClass(class string) (name string, ok bool) {
	return strings.CutPrefix(class, workflowClassPrefix)
}

// Budget limits the monthly cost of a function or of its account. The zero Budget sets no limit.
//
// Budgets, including account budgets, are declared in the manifest. They are therefore reviewed and rolled back with
// the code, and a deploy reports nodes too old to enforce them. Prices are included because nodes have no price list.
type Budget struct {
	Amount Amount `toml:"amount" json:"amount"`       // limit per calendar month (UTC); "" = no budget
	For    string `toml:"for" json:"for,omitempty"`   // BudgetFunction, the default, or BudgetAccount
	Then   string `toml:"then" json:"then,omitempty"` // BudgetStop, the default, BudgetThrottle or BudgetWarn
	Price  Prices `toml:"price" json:"price"`
}

// Values of Budget.For, which selects the functions that count toward the budget and are limited by it.
const (
	BudgetFunction = "function" // this function
	BudgetAccount  = "account"  // all functions of the account; the lowest account budget applies
)

// Values of Budget.Then, which selects the action when the budget is exhausted.
const (
	BudgetStop     = "stop"     // reject requests until the next month
	BudgetThrottle = "throttle" // after 80% is spent, spread the remainder over the whole month
	BudgetWarn     = "warn"     // only log a warning
)

// Prices holds the unit prices in the budget's currency.
type Prices struct {
	Requests   Amount `toml:"requests" json:"requests,omitempty"`
	Fuel       Amount `toml:"fuel" json:"fuel,omitempty"`
	GiBSeconds Amount `toml:"gib_seconds" json:"gib_seconds,omitempty"`
	GBIn       Amount `toml:"gb_in" json:"gb_in,omitempty"`
	GBOut      Amount `toml:"gb_out" json:"gb_out,omitempty"`
}

// Amount is a decimal number in text form, such as "0.20". The empty string means 0.
type Amount string

var amountPattern = regexp.MustCompile(`^[0-9]{1,15}(\.[0-9]{1,18})?$`)

// Check returns an error if a is not a valid decimal.
func (a Amount) Check() error {
	if !amountPattern.MatchString(string(a)) {
		return fmt.Errorf("%.40q is not a valid amount: use a decimal like \"0.20\"", string(a))
	}
	return nil
}

// Float returns a as a float64, or 0 if a is invalid.
func (a Amount) Float() float64 {
	if a.Check() != nil {
		return 0
	}
	f, _ := strconv.ParseFloat(string(a), 64) // validated above
	return f
}
