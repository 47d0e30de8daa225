package perigee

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
