//go:build linux

package main

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/test/lab/paths"
)

func init() { register("rule", measureHardRule) }

// measureHardRule gives a function a residency that excludes the region of its database. It counts what the node there
// does or learns nevertheless: requests, connections to the database, and the names of routes and hosts.
func measureHardRule(ctx context.Context, binary string) error {
	s, err := paths.StartShop(ctx, binary)
	if err != nil {
		return err
	}
	defer s.Close()
	if err := s.Deploy(ctx, "shop", `residency = ["syd", "wdc"]`); err != nil {
		return err
	}
	visits, err := s.Visits(ctx, "shop", 30*time.Second, "syd", "wdc")
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(visits, func(v paths.Visit) bool { return v.From == "syd" && v.RanIn == "wdc" }) {
		return errors.New("no request moved towards the database, so the rule was never tested")
	}
	outside := 0
	for _, v := range visits {
		if v.RanIn == "fra" {
			outside++
		}
	}
	printCount("paths_rule_requests_outside", outside, len(visits))
	printCount("paths_rule_connections_outside", s.Connections("fra"), s.Connections("fra")+s.Connections("wdc")+s.Connections("syd"))

	known, err := s.Nodes["fra"].Client.Routes(ctx, "shop")
	if err != nil {
		return err
	}
	named := 0
	for _, r := range known.Routes {
		if strings.Contains(r.Route, "/") || strings.Contains(r.TripsText(), "host:") {
			named++
		}
	}
	printCount("paths_rule_names_outside", named, len(known.Routes))
	return nil
}
