// Package svg draws the charts of benchmarks, for light and dark themes.
package svg

import (
	"fmt"
	"html"
	"strings"
)

// Width is the width of a picture, in pixels.
const Width = 860.0

// Canvas collects the elements of an SVG picture. Coordinates are pixels from the top left, and classes are those of
// the style sheet in this file. The zero value is an empty picture.
type Canvas struct{ strings.Builder }

// style defines the colors for light and dark themes. The image has its own background, because the page's theme may
// differ from the system's.
const style = `<style>
text { font: 13px system-ui, -apple-system, "Segoe UI", sans-serif; fill: #1f2328 }
.title { font-weight: 600; font-size: 15px }
.quiet { fill: #59636e } .strong { font-weight: 600 }
.page { fill: #ffffff; stroke: #d1d9e0 }
.c0 { fill: #0969da } .c1 { fill: #1a7f37 } .c2 { fill: #8250df } .c3 { fill: #9a6700 } .c4 { fill: #818b98 }
@media (prefers-color-scheme: dark) {
text { fill: #f0f6fc } .quiet { fill: #9198a1 }
.page { fill: #0d1117; stroke: #3d444d }
.c0 { fill: #4493f8 } .c1 { fill: #3fb950 } .c2 { fill: #ab7df8 } .c3 { fill: #d29922 } .c4 { fill: #656c76 }
}
</style>
`

// Rect draws a rectangle whose top left corner is at x, y.
func (c *Canvas) Rect(class string, x, y, width, height float64) {
	fmt.Fprintf(c, `<rect class="%s" x="%.1f" y="%.1f" width="%.1f" height="%.1f"/>`+"\n", class, x, y, width, height)
}

// Text draws text at x. anchor is "start", "middle" or "end".
func (c *Canvas) Text(class, anchor string, x, y float64, text string) {
	fmt.Fprintf(c, `<text class="%s" text-anchor="%s" x="%.1f" y="%.1f">%s</text>`+"\n", class, anchor, x, y,
		html.EscapeString(text))
}

// Picture returns the complete SVG. description is its accessible title.
func (c *Canvas) Picture(height float64, description string) string {
	return fmt.Sprintf(`<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %.0f %.0f" width="%.0f" height="%.0f" role="img">`+
		"\n<title>%s</title>\n",
		Width, height, Width, height, html.EscapeString(description)) + style +
		fmt.Sprintf(`<rect class="page" x="0.5" y="0.5" width="%.0f" height="%.0f" rx="6"/>`+"\n", Width-1, height-1) +
		c.String() + "</svg>\n"
}
