package main

import (
	"fmt"
	"html"
	"math"
	"strconv"
	"strings"
)

// The size of the plot, and the edges of the area between its axes, in pixels.
const (
	plotWidth, plotHeight = 720, 400
	plotLeft, plotRight   = 64, 690
	plotTop, plotBottom   = 72, 340
)

// curveStyles tell the servers apart, also without colours.
var curveStyles = map[string]struct{ colour, dashes string }{
	lockdName:    {"#0072b2", "none"},
	etcdName:     {"#d55e00", "8 4"},
	baselineName: {"#777777", "2 4"},
}

// plot is an SVG image with a logarithmic axis for the offered rate, and a linear one for the completed rate.
type plot struct {
	strings.Builder
	offeredTicks, completedTicks []float64
}

// drawCurves returns an SVG image. There must be a point, and all offered rates must be above 0.
func drawCurves(title string, curves []curve) string {
	lowest, highest, mostCompleted := math.Inf(1), 0.0, 1.0
	for _, c := range curves {
		for _, p := range c.points {
			lowest, highest = min(lowest, p.offered), max(highest, p.offered)
			mostCompleted = max(mostCompleted, p.completed)
		}
	}
	p := &plot{offeredTicks: logarithmicTicks(lowest, highest), completedTicks: linearTicks(mostCompleted)}
	p.add(`<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" viewBox="0 0 %[1]d %[2]d" role="img" `+
		`font-family="sans-serif" font-size="13" fill="#222222">`, plotWidth, plotHeight)
	p.add(`<title>%s</title>`, html.EscapeString(title))
	p.add(`<rect width="100%%" height="100%%" fill="white"/>`) // for pages with a dark theme
	p.add(`<text x="%d" y="26" font-size="15" font-weight="bold">%s</text>`, plotLeft, html.EscapeString(title))
	p.drawAxes()
	for i, c := range curves {
		p.drawCurve(c, plotLeft+130*i)
	}
	p.add(`</svg>`)
	return p.String()
}

func (p *plot) add(format string, args ...any) { p.WriteString(fmt.Sprintf(format, args...) + "\n") }

func (p *plot) x(offered float64) float64 {
	first, last := p.offeredTicks[0], p.offeredTicks[len(p.offeredTicks)-1]
	return plotLeft + (plotRight-plotLeft)*math.Log(offered/first)/math.Log(last/first)
}

func (p *plot) y(completed float64) float64 {
	return plotBottom - (plotBottom-plotTop)*completed/p.completedTicks[len(p.completedTicks)-1]
}

func (p *plot) drawAxes() {
	for _, tick := range p.completedTicks {
		p.add(`<path d="M%d %.1fH%d" stroke="#dddddd"/>`, plotLeft, p.y(tick), plotRight)
		p.add(`<text x="%d" y="%.1f" text-anchor="end">%s</text>`, plotLeft-8, p.y(tick)+4, tickLabel(tick))
	}
	for _, tick := range p.offeredTicks {
		p.add(`<path d="M%.1f %dv5" stroke="#222222"/>`, p.x(tick), plotBottom)
		p.add(`<text x="%.1f" y="%d" text-anchor="middle">%s</text>`, p.x(tick), plotBottom+20, tickLabel(tick))
	}
	p.add(`<path d="M%d %dH%d" stroke="#222222"/>`, plotLeft, plotBottom, plotRight)
	p.add(`<text x="%d" y="%d" text-anchor="middle">offered pairs a second (logarithmic)</text>`,
		(plotLeft+plotRight)/2, plotBottom+44)
}

// drawCurve draws a curve, and its entry in the legend at legendX.
func (p *plot) drawCurve(c curve, legendX int) {
	style := curveStyles[c.server]
	stroke := fmt.Sprintf(`fill="none" stroke="%s" stroke-width="2" stroke-dasharray="%s"`, style.colour, style.dashes)
	var corners []string
	for _, at := range c.points {
		x, y := p.x(at.offered), p.y(at.completed)
		corners = append(corners, fmt.Sprintf("%.1f,%.1f", x, y))
		p.add(`<circle cx="%.1f" cy="%.1f" r="3.5" fill="%s"/>`, x, y, style.colour)
	}
	p.add(`<polyline points="%s" %s/>`, strings.Join(corners, " "), stroke)
	p.add(`<path d="M%d 48h32" %s/>`, legendX, stroke)
	p.add(`<text x="%d" y="52">%s</text>`, legendX+40, html.EscapeString(c.server))
}

// roundNumber returns the number at an index of the series 1, 2, 5, 10, 20 and so on.
func roundNumber(index int) float64 { return []float64{1, 2, 5}[index%3] * math.Pow10(index/3) }

// logarithmicTicks returns at least two round numbers that enclose a range.
func logarithmicTicks(lowest, highest float64) (ticks []float64) {
	i := 0
	for roundNumber(i+1) <= lowest {
		i++
	}
	for ; len(ticks) < 2 || ticks[len(ticks)-1] < highest; i++ {
		ticks = append(ticks, roundNumber(i))
	}
	return ticks
}

// linearTicks returns multiples of a round number, from 0 to at least highest.
func linearTicks(highest float64) (ticks []float64) {
	const maxIntervals = 6
	i := 0
	for maxIntervals*roundNumber(i) < highest {
		i++
	}
	for n := range int(math.Ceil(highest/roundNumber(i))) + 1 {
		ticks = append(ticks, float64(n)*roundNumber(i))
	}
	return ticks
}

// tickLabel writes a whole number with commas between its thousands.
func tickLabel(tick float64) string {
	label := strconv.Itoa(int(tick))
	for i := len(label) - 3; i > 0; i -= 3 {
		label = label[:i] + "," + label[i:]
	}
	return label
}
