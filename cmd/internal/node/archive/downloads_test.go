package archive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/pg/backup/wal"
)

func segment(number int) string { return fmt.Sprintf("0000000100000000%08X", number) }

func TestAHangingRepositoryDelaysAStandbyOnlyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var opened atomic.Int32
		d := newDownloads(t.Context(), func(ctx context.Context, _ string) (*os.File, error) {
			opened.Add(1)
			<-ctx.Done()
			return nil, ctx.Err()
		})
		began := time.Now()
		for number := range 100 {
			if _, err := d.fetchPromptly(segment(number)); !errors.Is(err, errSlowArchive) {
				t.Fatalf("request %d returned %v", number, err)
			}
		}
		synctest.Wait()
		if waited := time.Since(began); waited >= 2*requestLimit || opened.Load() != maxDownloads {
			t.Errorf("the standby has waited for %s, and %d downloads have begun", waited, opened.Load())
		}

		// A promotion disables restore_command while a request waits.
		time.AfterFunc(time.Millisecond, d.close)
		began = time.Now()
		if _, err := d.fetch(segment(0), requestLimit); !errors.Is(err, wal.ErrNotFound) || time.Since(began) >= requestLimit {
			t.Errorf("after close, the request returned %v after %s", err, time.Since(began))
		}
	})
}

func TestAStandbyAdvancesWithASlowRepository(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		d := newDownloads(t.Context(), func(_ context.Context, name string) (*os.File, error) {
			time.Sleep(5 * requestLimit)
			path := filepath.Join(dir, name)
			if err := os.WriteFile(path, []byte(name), 0o600); err != nil {
				return nil, err
			}
			defer os.Remove(path)
			return os.Open(path)
		})
		defer d.close()
		receives := func(name string) bool {
			file, err := d.fetchPromptly(name)
			if errors.Is(err, errSlowArchive) {
				return false
			}
			if err != nil {
				t.Fatal(err)
			}
			defer file.Close()
			if content, _ := io.ReadAll(file); string(content) != name {
				t.Errorf("%s has the content %q", name, content)
			}
			return true
		}
		const history = "00000002.history"
		for _, name := range []string{segment(1), history} {
			if receives(name) {
				t.Errorf("the first request has waited for %s", name)
			}
			time.Sleep(5 * requestLimit)
			if !receives(name) {
				t.Errorf("the second request has not received %s", name)
			}
		}
		if !receives(history) {
			t.Error("a history file was downloaded again, so PostgreSQL would never follow its timeline")
		}
	})
}
