package perigee

import (
	"slices"
	"strings"
)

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
