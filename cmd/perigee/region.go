package main

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/edgeproxy/geo"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

func newRegion(t *clusterTarget) *cobra.Command {
	return newCommandGroup("region", "Manage regions", newRegionLs(t), newRegionAdd(t))
}

func newRegionLs(t *clusterTarget) *cobra.Command {
	var builtin bool
	c := &cobra.Command{
		Use:   "ls",
		Short: "List regions and their groups",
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
		Use:   "add REGION --at LAT,LON",
		Short: "Add or replace a region",
		Long: "Perigee uses a region's coordinates to estimate latency until it has measurements. Groups let a\n" +
			"manifest refer to several regions by one name.\n\n" +
			"The country decides the groups, unless --group lists all of them. A replaced region keeps the city,\n" +
			"country and groups that you leave out. On a terminal, the command asks before it changes which nodes\n" +
			"the hard rules of a function allow.",
		Example: "  perigee region add hel --at 60.17,24.94 --city Helsinki --country FI\n" +
			"  perigee region add hel --at 60.17,24.94 --group eu,eu27,nordics",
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
			all, err := p.Regions(cmd.Context())
			if err != nil {
				return err
			}

			regions := perigee.NewRegions(all)
			old, _ := regions.Lookup(info.Code)
			info = completeRegion(info, old, cmd.Flags().Changed("group"))
			if err := confirmRegionChange(cmd, p, regions, info); err != nil {
				return err
			}

			ack, err := p.AddRegion(cmd.Context(), info)
			if err != nil {
				return err
			}

			// Scripts written for earlier releases may give any text as the country, so this is not an error.
			if _, known := geo.CountryGroups()[strings.ToUpper(country)]; country != "" && !known {
				fmt.Fprintf(cmd.ErrOrStderr(), "warning: --country %q is not an ISO 3166-1 code like FI, so no groups are derived from it: "+
					"run the command again with the code\n", country)
			}
			if len(info.Groups) == 0 {
				fmt.Fprintf(cmd.ErrOrStderr(), "warning: %s is in no group, so a rule like forbid = [\"na\"] does not cover it: set --country or --group\n", info.Code)
			} else {
				fmt.Fprintf(cmd.ErrOrStderr(), "note: the groups of %s are %s\n", info.Code, strings.Join(info.Groups, ", "))
			}
			return t.printResult(cmd, ack, "region %s added; recorded on %s\n", info.Code, display.List(ack.Stored))
		},
	}

	f := c.Flags()
	f.StringVar(&at, "at", "", "coordinates in degrees, given as `LAT,LON` (required)")
	f.StringVar(&city, "city", "", "`NAME` of the city")
	f.StringVar(&country, "country", "", "ISO 3166-1 alpha-2 country `CODE`")
	f.StringSliceVar(&groups, "group", nil, "put the region in this `GROUP`, such as eu, instead of those of its country")
	return c
}

// completeRegion fills in what `region add` was not given from the region that it replaces, which is zero for a new one.
// Hard rules name groups, so a correction of the coordinates or the city must not change them.
func completeRegion(next, old perigee.RegionInfo, hasGroups bool) perigee.RegionInfo {
	next.City, next.Country = cmp.Or(next.City, old.City), cmp.Or(next.Country, old.Country)
	if hasGroups {
		return next
	}
	next.Groups = slices.Clone(old.Groups)
	if was, is := strings.ToUpper(old.Country), strings.ToUpper(next.Country); was != is {
		byCountry := geo.CountryGroups()
		next.Groups = slices.DeleteFunc(next.Groups, func(g string) bool {
			return slices.Contains(byCountry[was], g) || slices.Contains(byCountry[is], g)
		})
		next.Groups = append(next.Groups, byCountry[is]...)
	}
	return next
}

// confirmRegionChange asks before a replaced region changes the nodes that a function's hard rules allow.
func confirmRegionChange(cmd *cobra.Command, p *admin.UserClient, regions *perigee.Regions, next perigee.RegionInfo) error {
	nodes, errNodes := p.Nodes(cmd.Context())
	functions, errFunctions := p.BriefFunctions(cmd.Context())
	if err := cmp.Or(errNodes, errFunctions); err != nil {
		return fmt.Errorf("check the hard rules that depend on region %s: %w", next.Code, err)
	}
	var effects []string
	if names := newlyExcludedFunctions(functions, nodes, regions, regions.With(next)); len(names) > 0 {
		effects = append(effects, "exclude its nodes from "+display.List(names)+", so they stop serving and delete the code and their replicas")
	}
	if names := newlyExcludedFunctions(functions, nodes, regions.With(next), regions); len(names) > 0 {
		effects = append(effects, "allow its nodes for "+display.List(names)+", so the code and data can be copied there")
	}
	if len(effects) == 0 {
		return nil
	}
	return confirmOutage(cmd, fmt.Sprintf("after this change to %s, the hard rules %s; its present groups are --group=%s",
		next.Code, strings.Join(effects, ", and "), strings.Join(regions.Groups(next.Code), ",")))
}

// newlyExcludedFunctions lists the functions whose hard rules allow a node before a change of regions, but not after it.
func newlyExcludedFunctions(functions []admin.FunctionStatus, nodes []admin.NodeStatus, before, after *perigee.Regions) (names []string) {
	for _, fn := range functions {
		allowed := placement.Allowed
		if fn.Live.Manifest.RunsAtPrimary() { // caller rules restrict its replicas too
			allowed = placement.AllowedForAllCallers
		}
		isNewlyExcluded := func(n admin.NodeStatus) bool {
			_, was := allowed(fn.Policy(), n.NodeClaims, before)
			_, is := allowed(fn.Policy(), n.NodeClaims, after)
			return was && !is
		}
		if slices.ContainsFunc(nodes, isNewlyExcluded) {
			names = append(names, fn.Name)
		}
	}
	return names
}

// firstRegionFlags define the region of a cluster's first node, if it is not built in.
type firstRegionFlags struct{ at, city, country string }

func (r *firstRegionFlags) register(f *pflag.FlagSet) {
	f.StringVar(&r.at, "at", "", "coordinates of a region that is not built in, given as `LAT,LON`")
	f.StringVar(&r.country, "country", "", "with --at, the region's two-letter country `CODE`, which decides its groups, such as eu27")
	f.StringVar(&r.city, "city", "", "with --at, the `NAME` of the city")
}

// define returns nil for a built-in region.
func (r *firstRegionFlags) define(code perigee.Region) (*perigee.RegionInfo, error) {
	if *r == (firstRegionFlags{}) {
		if _, ok := perigee.BuiltinRegions().Lookup(code); !ok {
			return nil, fmt.Errorf("there is no region %q: choose one from `perigee region ls --builtin`, or define it with its "+
				"coordinates and country, as in --at 60.17,24.94 --country FI", code)
		}
		return nil, nil
	}
	point, isPoint := parsePoint(r.at)
	country := strings.ToUpper(r.country)
	groups, isCountry := geo.CountryGroups()[country]
	switch {
	case perigee.BuiltinRegions().Known(string(code)):
		return nil, usageErrorf("%s is a built-in region or group: choose another code, or leave out --at, --country and --city", code)
	case !isPoint:
		return nil, usageErrorf("--at %q: want latitude and longitude in degrees, like --at 60.17,24.94", r.at)
	case !isCountry:
		return nil, usageErrorf("--country %q: want an ISO 3166-1 code like FI, because residency rules depend on it", r.country)
	}
	return &perigee.RegionInfo{
		Code:    code,
		City:    cmp.Or(r.city, string(code)),
		Country: country,
		Point:   point,
		Groups:  groups,
	}, nil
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
