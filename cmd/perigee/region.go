package main

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cli/display"
)

func newRegion(t *clusterTarget) *cobra.Command {
	return newCommandGroup("region", "Manage regions", newRegionLs(t), newRegionAdd(t))
}

func newRegionLs(t *clusterTarget) *cobra.Command {
	var builtin bool
	c := &cobra.Command{
		Use: "ls", Short: "List regions and their groups",
		Example: "  perigee region ls\n" +
			"  perigee region ls --builtin",
		RunE: func(cmd *cobra.Command, _ []string) error {
			regions := perigee.BuiltinRegions().All()
			if !builtin {
				p, err := t.adminClient(cmd.Context())
				if err != nil {
					return err
				}
				if regions, err = p.Regions(cmd.Context()); err != nil {
					return err
				}
			}
			out := display.NewTable("REGION", "CITY", "COUNTRY", "LATITUDE", "LONGITUDE", "GROUPS")
			for _, r := range regions {
				out.AddRow(string(r.Code), r.City, r.Country, fmt.Sprintf("%.2f", r.Point.Lat), fmt.Sprintf("%.2f", r.Point.Lon), strings.Join(r.Groups, " "))
			}
			return t.printTable(cmd, regions, out)
		},
	}
	c.Flags().BoolVar(&builtin, "builtin", false, "list the built-in regions without contacting a cluster")
	return c
}

func newRegionAdd(t *clusterTarget) *cobra.Command {
	var at, city, country string
	var groups []string
	c := &cobra.Command{
		Use: "add REGION --at LAT,LON", Short: "Add or replace a region",
		Long: "Perigee uses a region's coordinates to estimate latency until it has measurements. Groups let a\n" +
			"manifest refer to several regions by one name.",
		Example: "  perigee region add hel --at 60.17,24.94 --city Helsinki --country FI --group eu,eu27",
		RunE: func(cmd *cobra.Command, args []string) error {
			info := perigee.RegionInfo{Code: perigee.Region(args[0]), City: city, Country: country, Groups: groups}
			if err := perigee.CheckLabel(args[0]); err != nil {
				return usageErrorf("region: %w", err)
			}
			for _, g := range groups {
				if err := perigee.CheckLabel(g); err != nil {
					return usageErrorf("--group: %w", err)
				}
			}
			var ok bool
			if info.Point, ok = parsePoint(at); !ok {
				return usageErrorf("--at %q: want latitude and longitude in degrees, like --at 60.17,24.94", at)
			}
			p, err := t.signingClient(cmd.Context())
			if err != nil {
				return err
			}
			ack, err := p.AddRegion(cmd.Context(), info)
			if err != nil {
				return err
			}
			return t.printResult(cmd, ack, "region %s added; recorded on %s\n", info.Code, display.List(ack.Stored))
		},
	}
	f := c.Flags()
	f.StringVar(&at, "at", "", "coordinates in degrees, given as `LAT,LON` (required)")
	f.StringVar(&city, "city", "", "`NAME` of the city")
	f.StringVar(&country, "country", "", "ISO 3166-1 alpha-2 country `CODE`")
	f.StringSliceVar(&groups, "group", nil, "add the region to this `GROUP`, such as eu")
	return c
}

func parsePoint(s string) (p perigee.Point, ok bool) {
	lat, lon, _ := strings.Cut(s, ",")
	var errLat, errLon error
	p.Lat, errLat = strconv.ParseFloat(strings.TrimSpace(lat), 64)
	p.Lon, errLon = strconv.ParseFloat(strings.TrimSpace(lon), 64)
	return p, errLat == nil && errLon == nil && math.Abs(p.Lat) <= 90 && math.Abs(p.Lon) <= 180
}

// regionFlag is a region code in any letter case.
type regionFlag string

func (r *regionFlag) String() string { return string(*r) }
func (*regionFlag) Type() string     { return "string" }

func (r *regionFlag) Set(code string) error {
	*r = regionFlag(strings.ToLower(strings.TrimSpace(code)))
	return nil
}
