module breadth

go 1.27

require (
	github.com/mattn/go-sqlite3 v1.14.55
	github.com/perigee-edge/perigee/guest v0.0.0
)

replace github.com/perigee-edge/perigee/guest => ../../../../guest
