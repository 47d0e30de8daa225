package project

import "strings"

// Decides reports whether the project's files state the value of a restriction, such as "private" or "placement.pin". One that
// is merely absent may be missing because the checkout is older than it. Only an environment's own table can open it.
func (p *Project) Decides(key string) bool {
	switch environment := p.Manifest.Environment.Name; {
	case key == "workers_dev":
		return p.publishesWorker || len(p.Manifest.Routes) > 0 || p.Decides("private")
	case environment != "" && !strings.HasPrefix(key, "placement."):
		return p.isWritten("environments." + environment + "." + key)
	}
	return p.isWritten(key)
}

// checkMisplacedPassword refuses password_secret among the variables. A line that is appended to perigee.toml belongs to the last
// table, and a table of variables accepts any key.
func (p *Project) checkMisplacedPassword() {
	if m := p.Manifest; m.Env["password_secret"] != "" && m.PasswordSecret == "" && !m.Private {
		p.refuseDeploy("anyone could open this function, because password_secret is among its variables: " +
			"move that line to the top of perigee.toml, or directly below [environments.NAME]")
	}
}
