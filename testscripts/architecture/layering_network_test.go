package architecture

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// transportPackage creates all connections between ram's processes, so that encryption is handled in one place.
const transportPackage = "cmd/internal/base/transport"

// ownConnections lists the packages that create their own connections, with the reason. A stale entry fails the test.
var ownConnections = map[string]string{
	"spec":                                  "validates URLs, and opens no connection",
	"pg/instance":                           "checks that PostgreSQL's own port is free",
	"pg/guard":                              "controls the guard over a Unix socket; uses PostgreSQL's protocol",
	"cmd/internal/server/console":           "the Unix socket of the SQL console",
	"cmd/internal/routing/pooler/pgbouncer": "the Unix socket of the process that runs PgBouncer",
	"cmd/internal/ramd/systemd":             "systemd's notification socket",
	"pg/base/socket":                        "Unix sockets of the local programs",
	"cmd/internal/routing/endpoint":         "a raw socket, which resets the connections to a lost host; the session check",
	"pg/backup/wal":                         "passes WAL from and to PostgreSQL's commands over a Unix socket",

	"pg/backup/objstore":       "object stores",
	"pg/backup/objstore/s3":    "object stores: validates endpoints",
	"pg/backup/objstore/gcs":   "object stores: addresses of emulators",
	"pg/backup/objstore/azure": "object stores: validates endpoints",
}

// connecting lists the functions and types that open or accept connections.
var connecting = map[string][]string{
	"net": {
		"Dial", "DialTimeout", "DialTCP", "DialUDP", "DialIP", "DialUnix", "Dialer",
		"Listen", "ListenTCP", "ListenUDP", "ListenIP", "ListenUnix", "ListenPacket", "ListenConfig",
	},
	"crypto/tls": {"Dial", "DialWithDialer", "Dialer", "Listen", "NewListener"},
	"net/http": {
		"Get", "Head", "Post", "PostForm", "DefaultClient", "DefaultTransport",
		"ListenAndServe", "ListenAndServeTLS",
	},
}

func TestLayeringOnlyTransportOpensConnections(t *testing.T) {
	unused := maps.Clone(ownConnections)
	for _, p := range listPackages(t) {
		if p.name() == transportPackage || isTestOnly(p.name()) {
			continue
		}
		for _, file := range p.GoFiles {
			found, err := connections(path.Join(p.name(), file), filepath.Join(p.Dir, file), nil)
			if err != nil {
				t.Error(err)
			}
			if len(found) > 0 {
				delete(unused, p.name())
			}
			if ownConnections[p.name()] != "" {
				continue
			}
			for _, violation := range found {
				t.Error(violation)
			}
		}
	}
	for name := range unused {
		t.Errorf("%s opens no connections: remove it from ownConnections", name)
	}
}

// connections lists the locations in a file that create connections. src is as for parser.ParseFile; label is the file
// name in messages.
func connections(label, filename string, src any) ([]string, error) {
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, filename, src, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	var found []string
	report := func(node ast.Node, what string) {
		found = append(found, fmt.Sprintf("%s:%d: %s: use %s, or take the listener or dialer as an argument",
			label, files.Position(node.Pos()).Line, what, transportPackage))
	}
	imports := importNames(file)
	selector := func(expr ast.Expr) (imported, name string) {
		s, ok := expr.(*ast.SelectorExpr)
		if !ok {
			return "", ""
		}
		qualifier, ok := s.X.(*ast.Ident)
		if !ok {
			return "", ""
		}
		return imports[qualifier.Name], s.Sel.Name
	}
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.SelectorExpr:
			if imported, name := selector(node); slices.Contains(connecting[imported], name) {
				report(node, fmt.Sprintf("uses %s.%s", path.Base(imported), name))
			}
		case *ast.CompositeLit:
			imported, name := selector(node.Type)
			switch {
			case imported == "net/http" && name == "Transport":
				report(node, "makes an http.Transport")
			case imported == "net/http" && name == "Client" && !hasField(node, "Transport"):
				report(node, "makes an http.Client without Transport")
			}
		case *ast.BasicLit:
			if node.Kind == token.STRING && (strings.Contains(node.Value, "http://") || node.Value == `"http"`) {
				report(node, "writes the URL scheme")
			}
		}
		return true
	})
	return found, nil
}

// hasField reports whether a composite literal sets the field.
func hasField(literal *ast.CompositeLit, field string) bool {
	return slices.ContainsFunc(literal.Elts, func(element ast.Expr) bool {
		pair, ok := element.(*ast.KeyValueExpr)
		if !ok {
			return false
		}
		key, ok := pair.Key.(*ast.Ident)
		return ok && key.Name == field
	})
}

func TestLayeringConnectionsAreFound(t *testing.T) {
	cases := []struct{ rule, source, want string }{
		{"addresses may be split", "import \"net\"\nvar _ = net.SplitHostPort", ""},
		{"a given listener may be used", "import \"net\"\nvar l net.Listener", ""},
		{"a client on a given transport", "import \"net/http\"\nvar c = http.Client{Transport: nil}", ""},
		{"no listener", "import \"net\"\nvar _, _ = net.Listen(\"tcp\", \":1\")", "uses net.Listen"},
		{"no dialer", "import \"net\"\nvar d net.Dialer", "uses net.Dialer"},
		{"no TLS dialer", "import \"crypto/tls\"\nvar _ = tls.Dial", "uses tls.Dial"},
		{"no default client", "import \"net/http\"\nvar _ = http.Get", "uses http.Get"},
		{"no default transport", "import \"net/http\"\nvar c = &http.Client{}", "makes an http.Client without Transport"},
		{"no transport", "import \"net/http\"\nvar t = &http.Transport{}", "makes an http.Transport"},
		{"no scheme", "\nvar u = \"http://\" + \"a\"", "writes the URL scheme"},
		{"no scheme of a URL", "import \"net/url\"\nvar u = url.URL{Scheme: \"http\"}", "writes the URL scheme"},
	}
	for _, c := range cases {
		t.Run(c.rule, func(t *testing.T) {
			found, err := connections("f.go", "f.go", "package f\n"+c.source)
			if err != nil {
				t.Fatal(err)
			}
			want := c.want
			if want != "" {
				want = "f.go:3: " + want + ": use cmd/internal/base/transport, or take the listener or dialer as an argument"
			}
			if diff := cmp.Diff(want, strings.Join(found, "\n")); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}
