// Package page has the live page: the files that browsers get, and how they are served. The files ask the API for
// everything else, with the token of whoever looks at the page.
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

// Prefix is where the files of the page are, except for the first one, which is at /.
const Prefix = "/page/"

//go:embed files
var embedded embed.FS

const first = "index.html"

// types are the media types of the files. Those of package mime depend on the host.
var types = map[string]string{
	".html": "text/html; charset=utf-8", ".css": "text/css; charset=utf-8",
	".js": "text/javascript; charset=utf-8", ".svg": "image/svg+xml",
}

// IsAskedFor reports whether a browser asks for the page. Load balancers and monitors ask for the same path to learn how
// the node is. Some of them accept HTML, as Uptime Kuma and Java's HttpURLConnection do, but only browsers call themselves Mozilla.
func IsAskedFor(r *http.Request) bool {
	return r.Method == http.MethodGet && r.URL.Path == "/" && strings.Contains(r.Header.Get("Accept"), "text/html") &&
		strings.HasPrefix(r.UserAgent(), "Mozilla/")
}

// Serve answers a request for the page. nodes are the host:port of the cluster's ramds: the page asks another one when its own
// is lost.
func Serve(w http.ResponseWriter, r *http.Request, nodes []string) {
	w.Header().Set("Vary", "Accept, User-Agent")
	w.Header().Set("Content-Security-Policy", policy(nodes))
	serve(w, r, first)
}

// ServeFile answers a request for one of the other files.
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

// policy permits the page its own files and the API of the cluster's nodes, and nothing else: no code and no style that
// somebody has put into a text, no other site, no frame around it.
func policy(nodes []string) string {
	// The grammar of the policy has no IPv6 addresses.
	nodes = slices.DeleteFunc(slices.Clone(nodes), func(addr string) bool { return strings.ContainsAny(addr, "[]; ,") })
	return "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src " + strings.Join(append([]string{"'self'"}, nodes...), " ") +
		"; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
}
