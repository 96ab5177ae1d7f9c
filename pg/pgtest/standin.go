package pgtest

import (
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// StandIn is a library named standin, which behaves as some popular extensions do:
//
//   - Like PGroonga, it keeps a file that is no relation in the directory of a database. standin_set(int) changes it and
//     writes a custom WAL record, which is replayed only in standby mode. standin_get() reads the file.
//   - Like DocumentDB, it has an operator class, standin_ops for int, that fails unless the library is preloaded.
//   - Like credcheck, it can reject passwords, with standin.reject_passwords = on.
type StandIn struct {
	// Dir is the directory of the library, for dynamic_library_path.
	Dir string
}

//go:embed testdata/standin.c
var standInSource string

// StandInManager is the ID of the library's WAL resource manager.
const StandInManager = 128

// BuildStandIn compiles the library for the installed PostgreSQL. It skips the test with -short, before PostgreSQL 15,
// and without a compiler or the server's headers.
func BuildStandIn(t testing.TB) StandIn {
	t.Helper()
	if testing.Short() {
		t.Skip("integration test")
	}
	if Major(t) < 15 {
		t.Skip("optional: custom WAL resource managers need PostgreSQL 15")
	}
	s := StandIn{Dir: testenv.TempDir(t)}
	s.Compile(t, "standin", StandInManager)
	return s
}

// Compile adds a copy of the library to Dir, with another name and resource manager.
func (s StandIn) Compile(t testing.TB, name string, manager int) {
	t.Helper()
	binaries, err := Installed()
	if err != nil {
		t.Fatal(err)
	}
	out, _ := exec.Command(binaries.Path("pg_config"), "--includedir-server").Output()
	headers := strings.TrimSpace(string(out))
	_, noHeaders := os.Stat(filepath.Join(headers, "postgres.h"))
	if _, noCompiler := exec.LookPath("gcc"); noHeaders != nil || noCompiler != nil {
		t.Skip("needs gcc and the server's headers: run .ci/install/prerequisites.sh --integration as root")
	}
	// conda-forge's server needs the headers in the parent directory, and one that later C libraries have removed.
	if err := os.WriteFile(filepath.Join(s.Dir, "xlocale.h"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	build := exec.Command("gcc", "-shared", "-fPIC", "-D_GNU_SOURCE", "-DMANAGER_ID="+strconv.Itoa(manager),
		"-I", headers, "-I", filepath.Dir(headers), "-idirafter", s.Dir,
		"-o", filepath.Join(s.Dir, name+".so"), "-x", "c", "-")
	build.Stdin = strings.NewReader(standInSource)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("compile %s: %v\n%s", name, err, out)
	}
}

// Path returns the line of postgresql.conf with which a server finds the library.
func (s StandIn) Path() string { return fmt.Sprintf("dynamic_library_path = '%s:$libdir'", s.Dir) }

// StandInPreload is the line of postgresql.conf that preloads the library.
const StandInPreload = "shared_preload_libraries = 'standin'"

// StandInObjects are the statements that create the library's objects in the schema public.
var StandInObjects = []string{
	"CREATE FUNCTION public.standin_set(int) RETURNS int LANGUAGE c STRICT AS 'standin'",
	"CREATE FUNCTION public.standin_get() RETURNS int LANGUAGE c AS 'standin'",
	"CREATE FUNCTION public.standin_compare(int, int) RETURNS int LANGUAGE c STRICT IMMUTABLE AS 'standin'",
	`CREATE OPERATOR CLASS public.standin_ops FOR TYPE int USING btree AS OPERATOR 1 <, OPERATOR 2 <=, OPERATOR 3 =,
		OPERATOR 4 >=, OPERATOR 5 >, FUNCTION 1 public.standin_compare(int, int)`,
}
