package project

import (
	"cmp"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// This file finds the settings with which another platform has kept visitors out. Perigee cannot apply them, so the
// manifest has to say who gets in.

// restrictions each describe a setting that restricts access, or return "".
var restrictions = []func(*Project) string{
	(*Project).blueprintRestriction,
	(*Project).workerRestriction,
	(*Project).supabaseRestriction,
	(*Project).googleFunctionRestriction,
	(*Project).azureRestriction,
	(*Project).netlifyRestriction,
	(*Project).includedResourceRestriction,
	(*Project).settingRestriction,
}

// checkRestriction refuses to publish a function that its own platform protects, or might. It is a step of packing, so that
// the project still loads for a command such as `perigee rollback`.
func (p *Project) checkRestriction() error {
	m := p.Manifest
	if p.options.Dev || p.isWritten("private") || m.Private || m.PasswordSecret != "" {
		return nil
	}

	for _, find := range restrictions {
		if setting := find(p); setting != "" {
			return p.withNextSteps(fmt.Errorf("%s\nthe function would be public: to accept that, set private = false; "+
				"to require a password, set password_secret; to keep it private, %s", setting, manifestAdvice("private = true")))
		}
	}
	return nil
}

func (p *Project) blueprintRestriction() string {
	switch {
	case p.isServerless() || p.isWritten("route"):
		return ""
	case p.start.Restriction == "" && p.start.Err != nil:
		return fmt.Sprintf("cannot tell whether the server is private: %v", p.start.Err)
	}
	return p.start.Restriction
}

func (p *Project) workerRestriction() string {
	if !p.isOnlyOnWranglerRoutes {
		return ""
	}
	return "workers_dev is false, which is its default with routes, so the Worker is reachable only through its routes, which Cloudflare Access or a firewall may protect: " +
		"to serve it on hosts of your choice, add [[route]] to perigee.toml"
}

// supabaseRestriction applies Supabase's default unless config.toml turns it off.
func (p *Project) supabaseRestriction() string {
	for dir := range source.Ancestors(filepath.Join(p.realDir, filepath.Dir(p.entryFile))) {
		if !source.IsSupabaseFunctions(filepath.Dir(dir)) {
			continue
		}

		var config struct{ Functions map[string]map[string]any }
		file, _ := filepath.Rel(p.realDir, filepath.Join(dir, "..", "..", "config.toml")) // cannot fail: both paths are absolute
		_ = toml.Unmarshal(p.readOptional(file), &config)                                 // an invalid file turns nothing off
		if config.Functions[filepath.Base(dir)]["verify_jwt"] != false {
			return "Supabase verifies a JWT before it runs this function, and Perigee does not: check the Authorization header in your code"
		}
	}
	return ""
}

// googleHandlerPattern captures the decorator and the name of a function of functions-framework.
var googleHandlerPattern = regexp.MustCompile(`(?m)^@(?:[\w.]+\.)?(http|typed|cloud_event)\b.*\n(?:[@#\s)].*\n)*(?:async )?def (\w+)`)

func (p *Project) googleFunctionRestriction() string {
	if !p.isGoogleHTTPFunction() {
		return ""
	}
	return "Google's IAM decides who may call an HTTP function of functions-framework, and does not apply here"
}

// isGoogleHTTPFunction does not count Python's event functions, whose adapter admits only triggers.
func (p *Project) isGoogleHTTPFunction() bool {
	env := p.Manifest.Env
	target := env["FUNCTION_TARGET"]
	if !source.IsPython(p.entryFile) {
		return target != "" || googleFrameworkPattern.Match(slices.Concat(p.readOptional("package.json"), p.readOptional("go.mod")))
	}

	code := string(p.readOptional(p.entryFile))
	if target == "" && !strings.Contains(code, "functions_framework") {
		return false
	}
	selected := cmp.Or(p.pythonAppAttribute, target)
	for _, handler := range googleHandlerPattern.FindAllStringSubmatch(code, -1) {
		if selected == "" || selected == handler[2] {
			return handler[1] != "cloud_event"
		}
	}
	return target != "" && !strings.HasSuffix(env["FUNCTION_SIGNATURE_TYPE"], "event")
}

var googleFrameworkPattern = regexp.MustCompile(`@google-cloud/functions-framework|GoogleCloudPlatform/functions-framework-go`)

// azureRestriction reads the configuration of Static Web Apps, which may be in the app's folder, among the files that its
// build copies, or in its output.
func (p *Project) azureRestriction() string {
	root, _ := filepath.Rel(p.realDir, source.Root(p.realDir)) // cannot fail: both paths are absolute
	for _, dir := range []string{".", p.staticDir, "public", "static", "src", root} {
		file := filepath.Join(dir, "staticwebapp.config.json")
		if !exists(p.Dir, file) {
			continue
		}

		var config struct {
			Routes []struct {
				Route        string
				AllowedRoles []string
				StatusCode   any
			}
			Networking        struct{ AllowedIPRanges []string }
			ForwardingGateway struct{ RequiredHeaders map[string]any }
		}
		if err := strict.ReadJSONC(filepath.Join(p.Dir, file), &config); err != nil {
			return fmt.Sprintf("cannot tell whether %s restricts access: %v", file, err)
		}
		if len(config.Networking.AllowedIPRanges)+len(config.ForwardingGateway.RequiredHeaders) > 0 {
			return file + " admits only the clients in allowedIpRanges, or those with requiredHeaders"
		}
		for _, r := range config.Routes {
			needsRole := len(r.AllowedRoles) > 0 && !slices.Contains(r.AllowedRoles, "anonymous")
			isAzuresOwn := strings.HasPrefix(r.Route, "/.auth/")
			if (needsRole || isDenial(r.StatusCode)) && !isAzuresOwn {
				return fmt.Sprintf("%s restricts access to %s", file, r.Route)
			}
		}
	}
	return ""
}

// isDenial reports whether the status of a routing rule keeps a client from a file.
func isDenial(status any) bool {
	return slices.Contains([]string{"401", "403", "404"}, fmt.Sprint(status))
}

func (p *Project) netlifyRestriction() string {
	var config struct {
		Redirects []struct {
			From       string
			Status     any
			Force      bool
			Conditions struct{ Role any }
		}
	}
	if err := toml.Unmarshal(p.readOptional("netlify.toml"), &config); err != nil {
		return fmt.Sprintf("cannot tell whether netlify.toml restricts access: %v", err)
	}

	for _, r := range config.Redirects {
		// Without force, a rule applies only to paths that have no file.
		if r.Conditions.Role != nil || (r.Force && isDenial(r.Status)) {
			return "netlify.toml restricts access to " + r.From
		}
	}
	return ""
}

var (
	includedFilePattern = regexp.MustCompile(`\$\{file\(([^)]+)\)`)

	restrictingResourcePattern = regexp.MustCompile(`::(Authorizer|WebACLAssociation)\b|\b(AWS_IAM|COGNITO_USER_POOLS|AuthorizerId|` +
		`ApiKeyRequired|MutualTlsAuthentication|DisableExecuteApiEndpoint)\b`)
)

// includedResourceRestriction searches the files that serverless.yml includes as resources. Those that it lists itself
// are checked with its other keys.
func (p *Project) includedResourceRestriction() string {
	if p.jsRuntimeConfig.Lambda.Routes == nil {
		return ""
	}

	for _, name := range p.glob("serverless.{yml,yaml}") {
		config, _ := parseYAML(p.readOptional(name)) // detection has reported the error
		for _, included := range includedFilePattern.FindAllStringSubmatch(fmt.Sprint(config.get("resources").value), -1) {
			file := strings.Trim(included[1], `"' `)
			if text := p.readOptional(file); text == nil || restrictingResourcePattern.Match(text) {
				return fmt.Sprintf("%s includes %s, whose resources may restrict access", name, file)
			}
		}
	}
	return ""
}

// restrictingSettings are recognized by their text.
var restrictingSettings = []struct {
	files   string
	pattern *regexp.Regexp
}{
	{"app.{yaml,yml}", regexp.MustCompile(`\blogin: *["']?(admin|required)\b`)},                                       // App Engine
	{"service.{yaml,yml}", regexp.MustCompile(`run\.googleapis\.com/(ingress: *["']?internal|iap-enabled: *.?true)`)}, // Cloud Run
	{"static.json", regexp.MustCompile(`"basic_auth"\s*:\s*true`)},                                                    // Heroku
	{"netlify.toml", regexp.MustCompile(`(?i)\bBasic-Auth\b`)},
	{"vercel.json", regexp.MustCompile(`"mitigate"|"status(Code)?"\s*:\s*40[13]\b`)},
}

func (p *Project) settingRestriction() string {
	for _, s := range restrictingSettings {
		for _, file := range p.glob(s.files) {
			isApplied := file == "vercel.json" && p.jsRuntimeConfig.Vercel != nil
			setting := s.pattern.Find(commentLinePattern.ReplaceAll(p.readOptional(file), nil))
			if setting != nil && !isApplied {
				return fmt.Sprintf("%s restricts access with `%s`, which does not apply here", file, setting)
			}
		}
	}
	return ""
}
