package sysuser_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// direct lists the functions that may access files without a User, each with the reason why that is safe.
var direct = map[string]string{
	"pg/backup/wal/fetcher.go createTemp":                "within User.At",
	"pg/backup/take/list.go":                             "within User.Do",
	"pg/backup/wal/client.go writeFile":                  "runs as the user",
	"pg/backup/wal/sender.go fetch":                      "within User.At",
	"pg/backup/wal/switchpoints.go":                      "runs as the user",
	"pg/guard/control.go stopListening":                  "ramd's directory",
	"pg/guard/guard.go ReadExit":                         "ramd's directory",
	"pg/guard/guard.go start":                            "ramd's directory",
	"pg/guard/leftover.go Processes":                     "compares inode numbers",
	"pg/guard/leftover.go DataDirs":                      "/proc",
	"pg/guard/leftover.go worksIn":                       "/proc",
	"pg/guard/watchdog.go open":                          "a device that root has configured",
	"pg/guard/leftover.go runsOn":                        "compares inode numbers",
	"pg/guard/leftover.go workingDir":                    "/proc",
	"pg/guard/main.go protectFromOOM":                    "/proc",
	"pg/guard/server.go start":                           "ramd's directory, /dev/null",
	"pg/guard/sharedmemory.go readBlock":                 "compares inode numbers",
	"pg/guard/spawn.go launch":                           "ramd's directory",
	"pg/guard/tree.go childrenOf":                        "/proc",
	"pg/guard/tree.go titleOf":                           "/proc",
	"pg/guard/tree.go processes":                         "/proc",
	"pg/guard/tree.go readStat":                          "/proc",
	"pg/instance/databasecheck.go mayExist":              "within User.Do",
	"pg/instance/datadir/dir.go Resolve":                 "only resolves links",
	"pg/instance/datadir/location.go CheckCreatable":     "only checks whether a file exists",
	"pg/instance/datadir/flush.go OpenFileSystems":       "within User.Do",
	"pg/instance/datadir/flush.go countFiles":            "within User.Do",
	"pg/instance/datadir/foreign.go":                     "within User.Do",
	"pg/instance/datadir/kept.go Size":                   "within User.Do",
	"pg/instance/datadir/readable.go CheckReadable":      "within User.Do",
	"pg/instance/datadir/writeback.go":                   "within User.Do",
	"pg/instance/datadir/remove.go IsPrevious":           "compares inode numbers",
	"pg/instance/datadir/reserve.go ReserveOf":           "only resolves links",
	"pg/instance/datadir/state.go Prepare":               "ramd's directory",
	"pg/instance/datadir/state.go Read":                  "ramd's directory",
	"pg/instance/datadir/state.go Write":                 "ramd's directory",
	"pg/instance/datadir/unreplicated.go":                "within User.Do",
	"pg/instance/datadir/wallink.go copyWithTime":        "within User.Do",
	"pg/instance/datadir/wallink.go resolveLink":         "within User.Do",
	"pg/instance/outside/repmgrd.go readRepmgrdDefaults": "/etc/default",
	"pg/instance/outside/server.go ReadCommand":          "/proc",
	"pg/instance/diagnose.go NewLoggedFault":             "ramd's directory",
	"pg/instance/outside/server.go openLog":              "within User.At, /dev/null",
	"pg/instance/outside/service.go removeDropIn":        "/run/systemd",
	"pg/instance/outside/service.go runToFile":           "its own temporary file",
	"pg/instance/port.go":                                "/proc",
	"pg/instance/private/config.go WriteConfig":          "within User.Do",
	"pg/instance/program/binaries.go CheckFiles":         "PostgreSQL's programs",
	"pg/instance/program/library.go imports":             "only resolves links",
	"pg/instance/program/library.go IsInstalled":         "only checks whether a file exists",
	"pg/instance/program/loaded.go IsOverdue":            "PostgreSQL's programs",
	"pg/instance/program/loaded.go Refresh":              "PostgreSQL's programs",
	"pg/instance/program/loaded.go isScript":             "within User.Do",
	"pg/instance/program/loaded.go loadedBy":             "/proc",
	"pg/instance/program/priority.go":                    "/proc",
	"pg/instance/recovery/pages.go relationFiles":        "within User.Do",
	"pg/instance/recovery/refetch.go shorten":            "within User.Do",
	"pg/instance/recovery/recover.go recoverTo":          "ramd's directory",
	"pg/instance/recovery/server.go startOnce":           "ramd's directory",
	"pg/instance/recovery/verify.go checkTablespaces":    "only resolves links",
	"pg/instance/recovery/workspace.go CheckDisk":        "within User.Do",
	"pg/instance/trystart.go kernelHugePages":            "/proc",
	"pg/instance/upgrade/btree.go copyMetapage":          "within User.Do",
	"pg/instance/upgrade/btree.go removeRoot":            "within User.Do",
	"pg/instance/upgrade/bundle.go addFile":              "within User.Do",
	"pg/instance/upgrade/bundle.go addPaths":             "within User.Do",
	"pg/instance/upgrade/notes.go keepNotes":             "within User.Do",
	"pg/instance/upgrade/bundle.go createBundle":         "within User.Do",
	"pg/instance/upgrade/bundle.go pack":                 "within User.Do",
	"pg/instance/upgrade/bundle.go walk":                 "within User.Do",
	"pg/instance/upgrade/check.go checkPrograms":         "PostgreSQL's programs",
	"pg/instance/upgrade/convert.go details":             "within User.Do",
	"pg/instance/upgrade/convert.go explain":             "within User.Do",
	"pg/instance/upgrade/copy.go":                        "within User.Do",
	"pg/instance/upgrade/link.go":                        "within User.Do",
}

// usesFiles matches the functions that read or modify a path.
var usesFiles = regexp.MustCompile(`^(os\.(Chmod|Chown|Chtimes|Create|CreateTemp|Lchown|Link|Lstat|Mkdir|MkdirAll|MkdirTemp|Open|OpenFile|OpenInRoot|OpenRoot|` +
	`ReadDir|ReadFile|Readlink|Remove|RemoveAll|Rename|Stat|Symlink|Truncate|WriteFile)|filepath\.(EvalSymlinks|Glob|Walk|WalkDir)|` +
	`(unix|syscall)\.(Access|Chmod|Chown|Lchown|Link|Mkdir|Mkfifo|Open|Rename|Rmdir|Symlink|Truncate|Unlink))$`)

func TestPostgreSQLsDirectoriesAreAccessedWithItsPrivileges(t *testing.T) {
	top, used := filepath.Join("..", "..", ".."), map[string]bool{}
	for _, dir := range []string{"pg/guard", "pg/instance", "pg/backup/take", "pg/backup/wal"} {
		err := filepath.WalkDir(filepath.Join(top, dir), func(path string, entry os.DirEntry, err error) error {
			if err != nil || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") {
				return err
			}
			name, err := filepath.Rel(top, path)
			if err != nil {
				return err
			}
			parsed, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
			if err != nil {
				return err
			}
			for _, declaration := range parsed.Decls {
				for _, call := range fileCalls(declaration) {
					site := name
					if function, ok := declaration.(*ast.FuncDecl); ok && direct[name] == "" {
						site += " " + function.Name.Name
					}
					used[site] = true
					if direct[site] == "" {
						t.Errorf("%s calls %s: PostgreSQL's user could redirect root with a symbolic link; use the methods of sysuser.User, or explain in this test why it is safe", site, call)
					}
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	for site := range direct {
		if !used[site] {
			t.Errorf("%s no longer accesses files: remove it from the list", site)
		}
	}
}

// fileCalls returns the functions in a declaration that use files.
func fileCalls(declaration ast.Decl) (calls []string) {
	ast.Inspect(declaration, func(n ast.Node) bool {
		selector, ok := n.(*ast.SelectorExpr)
		if !ok {
			return true
		}
		if from, ok := selector.X.(*ast.Ident); ok && usesFiles.MatchString(from.Name+"."+selector.Sel.Name) {
			calls = append(calls, from.Name+"."+selector.Sel.Name)
		}
		return true
	})
	return calls
}
