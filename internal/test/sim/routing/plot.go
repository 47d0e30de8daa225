package routing

import (
	"bytes"
	"fmt"
	"math"
	"time"

	"github.com/perigee-edge/perigee/internal/test/stats"
)

// Scenario is a simulated workload with the results of each load balancing policy.
type Scenario struct {
	Name    string // used in the name of the SVG file
	Title   string
	Config  Config // without the policy
	Results map[Policy]Result
}

// RunScenarios runs every policy in each scenario: a burst, a regional outage and each service time distribution.
func RunScenarios(seed uint64) []Scenario {
	base := Config{Seed: seed, Kind: Exponential, Load: 0.5, Duration: 60 * time.Second}
	burst, loss := base, base
	burst.Load, burst.BurstAt, burst.BurstDuration = 0.4, 20*time.Second, 15*time.Second
	loss.Load, loss.OutageAt, loss.OutageDuration = 0.4, 20*time.Second, 15*time.Second
	scenes := []Scenario{
		{Name: "burst", Title: "twice as many requests enter in fra from 20 s to 35 s", Config: burst},
		{Name: "loss", Title: "all nodes of fra are down from 20 s to 35 s", Config: loss},
	}
	for _, k := range Kinds() {
		c := base
		c.Kind = k
		scenes = append(scenes, Scenario{
			Name:   string(k),
			Title:  string(k) + " service times at 50% load, with each node slow for a fifth of the time",
			Config: c,
		})
	}
	for i := range scenes {
		scenes[i].Results = map[Policy]Result{}
		for _, p := range Policies() {
			c := scenes[i].Config
			c.Policy = p
			scenes[i].Results[p] = Run(c)
		}
	}
	return scenes
}

const (
	imageWidth, imageHeight = 960, 620
	plotLeft, plotWidth     = 60, 730
	legendLeft              = plotLeft + plotWidth + 20
)

// palette is the Okabe-Ito palette, which is safe for color-blind readers.
var palette = []string{"#0072b2", "#000000", "#009e73", "#e69f00", "#d55e00", "#cc79a7"}

// PlotSVG returns an SVG with two time series plots: p99 latency by policy, and requests per region under the
// production policy.
func PlotSVG(s Scenario) []byte {
	var b bytes.Buffer
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" font-family="sans-serif" font-size="13">`+"\n", imageWidth, imageHeight)
	fmt.Fprintf(&b, `<rect width="%d" height="%d" fill="white"/>`+"\n", imageWidth, imageHeight)
	drawText(&b, plotLeft, 24, 16, s.Title)
	s.drawLatency(&b, plot{top: 60, height: 270, seconds: s.Config.Duration.Seconds()})
	s.drawRegions(&b, plot{top: 390, height: 180, seconds: s.Config.Duration.Seconds()})
	b.WriteString("</svg>\n")
	return b.Bytes()
}

func drawText(b *bytes.Buffer, x, y, size float64, s string) {
	fmt.Fprintf(b, `<text x="%.0f" y="%.0f" font-size="%.0f">%s</text>`+"\n", x, y, size, s)
}

// plot is the position and scale of a chart.
type plot struct{ top, height, seconds float64 }

func (p plot) x(second int) float64 { return plotLeft + plotWidth*float64(second)/p.seconds }

// y converts a fraction of the plot's height to a coordinate.
func (p plot) y(share float64) float64 { return p.top + p.height*(1-min(1, max(0, share))) }

func (p plot) drawGridLine(b *bytes.Buffer, share float64, label string) {
	fmt.Fprintf(b, `<line x1="%d" x2="%d" y1="%.1f" y2="%.1f" stroke="#ddd"/>`+"\n", plotLeft, plotLeft+plotWidth, p.y(share), p.y(share))
	fmt.Fprintf(b, `<text x="%d" y="%.1f" text-anchor="end">%s</text>`+"\n", plotLeft-6, p.y(share)+4, label)
}

func (p plot) drawTimeAxis(b *bytes.Buffer) {
	for s := 0; s <= int(p.seconds); s += 10 {
		fmt.Fprintf(b, `<text x="%.1f" y="%.1f" text-anchor="middle">%d s</text>`+"\n", p.x(s), p.top+p.height+18, s)
	}
}

func (p plot) drawLine(b *bytes.Buffer, colour string, width float64, shares []float64) {
	fmt.Fprintf(b, `<polyline fill="none" stroke="%s" stroke-width="%.1f" points="`, colour, width)
	for i, s := range shares {
		fmt.Fprintf(b, "%.1f,%.1f ", p.x(i), p.y(s))
	}
	b.WriteString("\"/>\n")
}

func (s Scenario) drawLatency(b *bytes.Buffer, p plot) {
	drawText(b, plotLeft, p.top-12, 13, "p99 of the requests that began in each second, by policy (logarithmic)")
	const least, decades = 0.05, 3.0 // from 50 ms to 50 s
	share := func(seconds float64) float64 { return math.Log10(seconds/least) / decades }
	for _, g := range []struct {
		at    float64
		label string
	}{{0.05, "50 ms"}, {0.1, "100 ms"}, {0.2, "200 ms"}, {0.5, "500 ms"}, {1, "1 s"}, {2, "2 s"}, {5, "5 s"}, {10, "10 s"}, {50, "50 s"}} {
		p.drawGridLine(b, share(g.at), g.label)
	}
	p.drawTimeAxis(b)
	for i, policy := range Policies() {
		r := s.Results[policy]
		var line []float64
		for _, slice := range r.LatenciesBySecond {
			if len(slice) > 0 {
				line = append(line, share(stats.Quantile(slice, 0.99).Seconds()))
			}
		}
		width := 1.2
		if policy == Production {
			width = 2.8
		}
		p.drawLine(b, palette[i], width, line)
		y := p.top + 10 + 38*float64(i)
		fmt.Fprintf(b, `<rect x="%d" y="%.0f" width="12" height="12" fill="%s"/>`+"\n", legendLeft, y, palette[i])
		drawText(b, legendLeft+18, y+11, 13, string(policy))
		drawText(b, legendLeft+18, y+26, 11, fmt.Sprintf("overall p99 %.0f ms", stats.Quantile(r.Latencies, 0.99).Seconds()*1000))
	}
}

func (s Scenario) drawRegions(b *bytes.Buffer, p plot) {
	drawText(b, plotLeft, p.top-12, 13, "requests per second served in each region with Perigee's policy")
	served := s.Results[Production].ServedByRegion
	served = served[:len(served)-1] // the last second is incomplete
	most := 1
	for _, second := range served {
		for _, n := range second {
			most = max(most, n)
		}
	}
	scale := float64((most/100 + 1) * 100)
	for i := range 5 {
		p.drawGridLine(b, float64(i)/4, fmt.Sprintf("%.0f", scale*float64(i)/4))
	}
	p.drawTimeAxis(b)
	for i, region := range Regions() {
		var line []float64
		for _, second := range served {
			line = append(line, float64(second[i])/scale)
		}
		p.drawLine(b, palette[i], 1.8, line)
		y := p.top + 10 + 26*float64(i)
		fmt.Fprintf(b, `<rect x="%d" y="%.0f" width="12" height="12" fill="%s"/>`+"\n", legendLeft, y, palette[i])
		drawText(b, legendLeft+18, y+11, 13, string(region))
	}
}
