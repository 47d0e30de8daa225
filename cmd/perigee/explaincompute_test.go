package main

import (
	"testing"

	"github.com/perigee-edge/perigee/node/admin"
)

func TestHeaviestRouteIgnoresWaitingAndOutliers(t *testing.T) {
	var requests []*admin.Request
	add := func(path, kind string, times ...float64) {
		for _, ms := range times {
			requests = append(requests, &admin.Request{Method: "GET", Path: path, Parts: []admin.RequestPart{{Kind: kind, Millis: ms}}})
		}
	}
	add("/page", "compute", 20, 21, 22, 23, 24)
	add("/query", "sql", 90, 90, 90, 90, 90)
	add("/spike", "compute", 1, 1, 1, 1, 900)
	add("/rare", "compute", 500)

	if route, millis := heaviestRoute(requests); route != "GET /page" || millis != 22 {
		t.Errorf("got %s with %v ms", route, millis)
	}
}
