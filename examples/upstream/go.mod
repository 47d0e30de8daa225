module example.com/upstream

go 1.27

require github.com/perigee-edge/perigee/guest v0.0.0

replace github.com/perigee-edge/perigee/guest => ../../guest
