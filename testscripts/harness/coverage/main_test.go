package main

import (
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

const source = `package p

const query = "SELECT " + "pg_terminate_backend(1)"

func f() {
	os.Remove(path)
	user.At(path, syscall.Rmdir)
	conn.Exec(query)
	conn.Exec("DROP ROLE " + name)
	slices.DeleteFunc(ages, age.Truncate(time.Second).Equal)
	process.Signal(syscall.Signal(0))
	server().Promote()
}
`

func writeFiles(t *testing.T, files map[string]string) {
	t.Helper()
	t.Chdir(t.TempDir())
	for name, content := range files {
		if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func profile(blocks ...string) string {
	return "mode: atomic\n" + modulePath + strings.Join(blocks, "\n"+modulePath) + "\n"
}

func TestDestructiveCalls(t *testing.T) {
	writeFiles(t, map[string]string{"p.go": source})
	calls, err := destructiveCalls("p.go")
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, c := range calls {
		got = append(got, c.name)
	}
	want := []string{"os.Remove", "syscall.Rmdir", "pg_terminate_backend", "DROP ROLE", "process.Signal", "server().Promote"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("calls (-want +got):\n%s", diff)
	}
}

func TestAStatementMustBeReachedInOneOfTheProfiles(t *testing.T) {
	writeFiles(t, map[string]string{
		"p.go":     source,
		"clusters": profile("p.go:5.10,9.1 3 7", "p.go:9.1,12.1 3 0", "p.go:12.1,13.2 2 0"),
		"some":     profile("p.go:5.10,9.1 3 0", "p.go:9.1,12.1 3 1", "test_support.go:1.1,2.1 1 0"),
		"rest":     profile("p.go:12.1,13.2 2 1"),
		"outdated": profile("p.go:11.1,13.2 2 1"),
	})
	var page strings.Builder
	err := run(&page, "all", "clusters", []string{"some"})
	if err == nil || !strings.HasSuffix(err.Error(), ":\np.go:12: server().Promote") {
		t.Errorf("got the error %v, want only the promotion", err)
	}
	for _, want := range []string{"reach 5 of the 6", "| **all** | 8 | 37.5 % | 75.0 % |"} {
		if !strings.Contains(page.String(), want) {
			t.Errorf("the page lacks %q:\n%s", want, &page)
		}
	}
	if err := run(&page, "all", "clusters", []string{"some", "rest"}); err != nil {
		t.Error(err)
	}
	if err := run(&page, "all", "clusters", []string{"some", "outdated"}); err == nil || !strings.Contains(err.Error(), "has changed") {
		t.Errorf("got the error %v for a profile of other code", err)
	}
}
