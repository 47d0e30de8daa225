package dashboard

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/perigee-edge/perigee"
)

const (
	mapWidth, mapHeight     = 800, 390   // the map's SVG viewBox
	worldWidth, worldHeight = 3600, 2000 // the viewBox of static/lib/world.svg
	minMapSpan              = 750        // limits the zoom to what the outlines have detail for, in units of world.svg
	maxArcs                 = 40         // more routes than this hide each other; the table lists all of them
)

// worldMap is the drawing of a cluster's regions and the traffic between them.
type worldMap struct {
	World   box // position of the world image
	Arcs    []arc
	Cuts    []string // paths of the links that are cut in `perigee dev`
	Markers []marker
	Omitted int // routes that are not drawn

	HasObjects bool // some marker has Durable Objects
}

type box struct{ X, Y, Width, Height float64 }

func (a box) overlaps(b box) bool {
	return a.X < b.X+b.Width && b.X < a.X+a.Width && a.Y < b.Y+b.Height && b.Y < a.Y+a.Height
}

// marker is a region on the map.
type marker struct {
	*region
	X, Y  float64
	Halo  float64 // radius of the disc that shows how many requests ran here; 0 = none
	Label *box    // nil if there is no room for a label

	Objects int // stored Durable Objects that live here
}

// arc shows requests that entered in one region and ran in another.
type arc struct {
	route
	Path  string
	Arrow string // transform of the arrowhead
	Width float64
}

// project converts a point to the coordinates of world.svg, with the same Miller projection as vendor.mjs.
func project(p perigee.Point) (x, y float64) {
	miller := 1.25 * math.Log(math.Tan(math.Pi/4+0.4*p.Lat*math.Pi/180))
	return 1800 + 10*p.Lon, 1200 - miller*1800/math.Pi
}

// drawMap zooms to the regions and draws the busiest routes between them.
func drawMap(regions []*region, routes []route) worldMap {
	regions = slices.DeleteFunc(slices.Clone(regions), func(r *region) bool { return !r.Located })
	var m worldMap
	m.World = fitWorld(regions)
	scale := m.World.Width / worldWidth

	ran := map[perigee.Region]float64{}
	var mostRan, busiest float64
	for _, r := range routes {
		ran[r.To] += float64(r.Requests)
		mostRan, busiest = max(mostRan, ran[r.To]), max(busiest, float64(r.Requests))
	}
	at := map[perigee.Region]marker{}
	for _, r := range regions {
		x, y := project(r.Point)
		mk := marker{region: r, X: round1(m.World.X + x*scale), Y: round1(m.World.Y + y*scale)}
		if ran[r.Code] > 0 {
			mk.Halo = round1(7 + 13*math.Sqrt(ran[r.Code]/mostRan))
		}
		at[r.Code] = mk
		m.Markers = append(m.Markers, mk)
	}
	placeLabels(m.Markers)

	routes = slices.Clone(routes)
	slices.SortStableFunc(routes, func(a, b route) int { return cmp.Compare(b.Requests, a.Requests) })
	for _, r := range routes {
		from, to := at[r.From], at[r.To]
		switch {
		case from.region == nil || to.region == nil || (from.X == to.X && from.Y == to.Y):
		case len(m.Arcs) == maxArcs:
			m.Omitted++
		default:
			m.Arcs = append(m.Arcs, drawArc(r, from, to, busiest))
		}
	}
	return m
}

// fitWorld positions the world image so that all regions are visible, with a margin for labels.
func fitWorld(regions []*region) box {
	left, top, right, bottom := 550.0, 600.0, 3400.0, 1600.0 // the inhabited world
	for i, r := range regions {
		x, y := project(r.Point)
		if i == 0 {
			left, top, right, bottom = x, y, x, y
		}
		left, top, right, bottom = min(left, x), min(top, y), max(right, x), max(bottom, y)
	}
	scale := min(mapWidth/max(minMapSpan, (right-left)*1.2), mapHeight/max(1, (bottom-top)*1.45))
	return box{
		X:      round1(mapWidth/2 - (left+right)/2*scale),
		Y:      round1(mapHeight/2 + 12 - (top+bottom)/2*scale),
		Width:  round1(worldWidth * scale),
		Height: round1(worldHeight * scale),
	}
}

// placeLabels gives each marker the first free position beside it. Unhealthy regions go first and always get a label.
// It reorders the markers so that those regions are drawn on top.
func placeLabels(markers []marker) {
	slices.SortStableFunc(markers, func(a, b marker) int { return cmp.Compare(a.Health.rank(), b.Health.rank()) })
	var taken []box
	for _, m := range markers {
		taken = append(taken, box{m.X - 5, m.Y - 5, 10, 10})
	}
	for i := range slices.Backward(markers) {
		m := &markers[i]
		const height, gap = 14, 8
		width := 7 * float64(len(m.Text()))
		candidates := []box{
			{m.X - width/2, m.Y + gap, width, height}, {m.X + gap, m.Y - height/2, width, height},
			{m.X - gap - width, m.Y - height/2, width, height}, {m.X - width/2, m.Y - gap - height, width, height},
		}
		free := slices.IndexFunc(candidates, func(b box) bool {
			return b.X >= 0 && b.X+b.Width <= mapWidth && !slices.ContainsFunc(taken, b.overlaps)
		})
		if free >= 0 || m.Health != good {
			m.Label = &candidates[max(free, 0)]
			taken = append(taken, *m.Label)
		}
	}
}

// Text returns the marker's label.
func (m marker) Text() string {
	if m.Health == bad {
		return string(m.Code) + " down"
	}
	return string(m.Code)
}

// CenterX and Baseline position text inside the box.
func (a box) CenterX() float64  { return round1(a.X + a.Width/2) }
func (a box) Baseline() float64 { return round1(a.Y + a.Height - 3) }

// drawArc bends a route upwards. Eastbound routes bend further, so that the two directions do not overlap.
func drawArc(r route, from, to marker, busiest float64) arc {
	dx, dy := to.X-from.X, to.Y-from.Y
	bend := 0.26
	if dx < 0 {
		bend = -0.13
	}
	cx, cy := (from.X+to.X)/2+dy*bend, max(4, (from.Y+to.Y)/2-dx*bend)
	return arc{
		route: r,
		Width: round1(1 + 3*math.Sqrt(float64(r.Requests)/busiest)),
		Path:  fmt.Sprintf("M%g %gQ%.1f %.1f %g %g", from.X, from.Y, cx, cy, to.X, to.Y),
		// Halfway along a quadratic curve, the tangent is parallel to the chord.
		Arrow: fmt.Sprintf("translate(%.1f %.1f) rotate(%.0f)", (from.X+2*cx+to.X)/4, (from.Y+2*cy+to.Y)/4, math.Atan2(dy, dx)*180/math.Pi),
	}
}

// drawCut marks the link between two regions as cut.
func (m *worldMap) drawCut(a, b perigee.Region) {
	path := "M"
	for _, mk := range m.Markers {
		if mk.Code == a || mk.Code == b {
			path += fmt.Sprintf(" %g %g", mk.X, mk.Y)
		}
	}
	m.Cuts = append(m.Cuts, path)
}

func round1(x float64) float64 { return math.Round(x*10) / 10 }
