// Package page embeds and serves the static files of the web interface. The page gets all its data from the API, with
// the user's token. The files are served as they are written, without a build step; files/main.js is the place to start
// reading them.
package page

import (
	"bytes"
	"crypto/sha256"
	"embed"
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"slices"
	"strings"
	"time"
)

// Prefix is the path prefix of the page's files, except for index.html, which is served at / and at ViewPaths.
const Prefix = "/page/"

// ViewPaths are the paths of the views other than the Overview, which is at /. All of them serve the same document,
// whose script selects the view.
var ViewPaths = []string{"/changes", "/backups", "/activity"}

//go:embed files
var embedded embed.FS

const indexFile = "index.html"

// types maps extensions to media types. Package mime is not used because its table depends on the host.
var types = map[string]string{
	".html": "text/html; charset=utf-8", ".css": "text/css; charset=utf-8",
	".js": "text/javascript; charset=utf-8", ".svg": "image/svg+xml",
}

// IsRequested reports whether r is a browser's request for the Overview. Load balancers and monitors use the same path
// as a health check. Some of them accept HTML, such as Uptime Kuma and Java's HttpURLConnection, but only browsers
// identify themselves as Mozilla.
func IsRequested(r *http.Request) bool {
	isBrowser := strings.Contains(r.Header.Get("Accept"), "text/html") && strings.HasPrefix(r.UserAgent(), "Mozilla/")
	return r.Method == http.MethodGet && r.URL.Path == "/" && isBrowser
}

// Serve serves the page. nodes lists the host:port of every ramd, so that the page can switch to another ramd when the
// one that served it fails.
func Serve(w http.ResponseWriter, r *http.Request, nodes []string) {
	w.Header().Set("Vary", "Accept, User-Agent")
	w.Header().Set("Content-Security-Policy", policy(nodes))
	serve(w, r, indexFile)
}

// ServeFile serves a file below Prefix.
func ServeFile(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Security-Policy", policy(nil))
	serve(w, r, strings.TrimPrefix(r.URL.Path, Prefix))
}

func serve(w http.ResponseWriter, r *http.Request, name string) {
	text, err := fs.ReadFile(embedded, path.Join("files", name))
	kind, known := types[path.Ext(name)]
	if err != nil || !known {
		http.NotFound(w, r)
		return
	}
	header := w.Header()
	header.Set("Content-Type", kind)
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set("Referrer-Policy", "no-referrer")
	// After an upgrade of ramd, a browser must not run old and new files together.
	header.Set("Cache-Control", "no-cache")
	header.Set("ETag", fmt.Sprintf(`"%x"`, sha256.Sum256(text)))
	http.ServeContent(w, r, name, time.Time{}, bytes.NewReader(text))
}

// policy returns a Content Security Policy that allows only the page's own files and the API of the cluster's nodes: no
// inline code or styles, no other origins and no framing. See https://www.w3.org/TR/CSP3/.
func policy(nodes []string) string {
	// The grammar of the policy has no IPv6 addresses.
	nodes = slices.DeleteFunc(slices.Clone(nodes), func(addr string) bool { return strings.ContainsAny(addr, "[]; ,") })
	return "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src " +
		strings.Join(append([]string{"'self'"}, nodes...), " ") +
		"; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
}
