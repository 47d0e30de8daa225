#!/bin/sh
# Moves the rooms c and d around until the file stop exists.
until [ -e stop ]; do
	for node in syd-1 fra-1 wdc-1; do
		perigee objects move chat Room c "$node" && perigee objects move chat Room d "$node" && echo moved >>moves.log
	done
done
exit 0
