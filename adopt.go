package perigee

// Keys of Manifest.Adopt. Each is a kind of setting in the files that a project has for another platform.
const (
	AdoptVariables = "variables"
	AdoptCommands  = "commands"
	AdoptHealth    = "health"
	AdoptSchedules = "schedules"
	AdoptTimeZone  = "time_zone"
	AdoptDisk      = "disk"
)
