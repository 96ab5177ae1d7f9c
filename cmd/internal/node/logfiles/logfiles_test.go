package logfiles

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
)

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func check(t *testing.T, files []File, request api.LogsRequest, want ...string) api.LogsResponse {
	t.Helper()
	resp := Read("a", files, request, strings.NewReplacer("hunter2", "*").Replace)
	var got []string
	for _, line := range resp.Lines {
		got = append(got, line.Text)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	return resp
}

func TestLinesAreMergedByTime(t *testing.T) {
	dir := t.TempDir()
	files := []File{{Path: dir + "/server"}, {Path: dir + "/ramd"}, {Path: dir + "/absent"}, {Path: dir}}
	write(t, files[0].Path, "2026-01-31 04:00:01.000 CET first\n\t2030-01-01 00:00:00 UTC\n[7] 2026-01-31 03:00:03 UTC hunter2\n")
	write(t, files[1].Path, `{"level":"warn","error":"a\u0026b","timestamp":"2026-01-31T03:00:02.000Z","message":"second"}`+"\n")
	all := []string{"first", "\t2030-01-01 00:00:00 UTC", `WARN: second error="a&b"`, "[7] 2026-01-31 03:00:03 UTC *"}
	if resp := check(t, files, api.LogsRequest{Limit: 4}, all...); resp.More || len(resp.Unread) != 1 {
		t.Errorf("want all lines, and the directory as unread: %+v", resp)
	}
	check(t, files, api.LogsRequest{Limit: 4, Since: time.Date(2026, 1, 31, 3, 0, 2, 0, time.UTC)}, all[2:]...)
	if resp := check(t, files, api.LogsRequest{Limit: 1}, all[3]); !resp.More {
		t.Error("the omitted lines are not reported")
	}
}

func TestACursorReturnsEachLineOnce(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	request := api.LogsRequest{Limit: 10}
	next := func(want ...string) {
		t.Helper()
		request.Cursor = check(t, WithRotated(api.LogRamd, path), request, want...).Cursor
	}
	write(t, path, "one\ntw")
	next("one")
	next()
	write(t, path, "one\ntwo\n")
	next("two")

	write(t, path+".1", "one\ntwo\n") // copytruncate
	write(t, path, "three\n")
	next("three")

	write(t, path, "three\nfour\n")
	write(t, path+".new", "five\n")
	for _, rename := range [][2]string{{path, path + ".1"}, {path + ".new", path}} {
		if err := os.Rename(rename[0], rename[1]); err != nil {
			t.Fatal(err)
		}
	}
	next("four", "five")
}
