package recovery

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/program"
)

// badPages collects the errors that pg_checksums prints. Each names a file and a block.
type badPages struct {
	dir      string
	progress func(RecoveryProgress)
	found    []string
	count    int
}

// maxNamed limits the number of damaged pages or indexes listed in an error.
const maxNamed = 10

var (
	badPage       = regexp.MustCompile(`checksum verification failed in file "([^"]+)", block (\d+)`)
	pagesScanned  = regexp.MustCompile(`(?m)^Blocks scanned:\s+(\d+)`)
	filesScanned  = regexp.MustCompile(`(?m)^Files scanned:\s+(\d+)`)
	pagesProgress = regexp.MustCompile(`^\s*(\d+)/(\d+) MB`)
)

// line processes a line of the output of pg_checksums, and reports whether it belongs in an error message.
func (b *badPages) line(text string) bool {
	if match := pagesProgress.FindStringSubmatch(text); match != nil {
		done, _ := strconv.ParseInt(match[1], 10, 64)
		total, _ := strconv.ParseInt(match[2], 10, 64)
		report(b.progress, RecoveryProgress{Phase: PhasePages, Done: done << 20, Total: total << 20})
		return false
	}
	match := badPage.FindStringSubmatch(text)
	if match == nil {
		return true
	}
	b.count++
	if b.count <= maxNamed {
		b.found = append(b.found, strings.TrimPrefix(match[1], b.dir+"/")+" block "+match[2])
	}
	return false
}

// checkPages verifies the checksums of all pages. The server must have been shut down cleanly.
func (r *Recoverer) checkPages(ctx context.Context, dir string, progress func(RecoveryProgress), checked *Checked) error {
	control, err := r.dir.Control.ReadIn(ctx, dir)
	if err != nil {
		return err
	}
	checked.Checksums = control.ChecksumVersion != 0
	foreign, err := datadir.NonRelationFiles(r.dir.User, dir, r.dir.Major)
	if err != nil {
		return err
	}
	if !checked.Checksums && len(foreign) > 0 {
		r.dir.Logger.Warn().Str("file", strings.TrimPrefix(foreign[0], dir+"/")).Msg("data checksums are off: the pages " +
			"of the backup cannot be checked; leave them off, because enabling them overwrites files that are no relations")
		return nil
	}
	if !checked.Checksums {
		r.dir.Logger.Warn().Msg("data checksums are off: the pages of the backup cannot be checked; " +
			"turn them on with pg_checksums --enable")
		return nil
	}
	if _, err := os.Stat(r.dir.Binaries.Path("pg_checksums")); err != nil {
		return fmt.Errorf("%s has no pg_checksums, which belongs to PostgreSQL's server package; install it",
			filepath.Clean(r.dir.Binaries.Dir))
	}
	report(progress, RecoveryProgress{Phase: PhasePages})
	var out bytes.Buffer
	bad := &badPages{dir: dir, progress: progress}
	err = r.whileHidden(foreign, func() error {
		return r.dir.Run(ctx, program.Command{
			Program: "pg_checksums", Args: []string{"--check", "--progress", "-D", dir}, Stdout: &out, Line: bad.line,
		})
	})
	if bad.count > 0 {
		more := ""
		if bad.count > len(bad.found) {
			more = fmt.Sprintf(" and %d more", bad.count-len(bad.found))
		}
		return fmt.Errorf("%w: %d pages have invalid checksums: %s%s", ErrPageChecksums, bad.count, strings.Join(bad.found, ", "), more)
	}
	if err != nil {
		return err
	}
	pages, files := pagesScanned.FindStringSubmatch(out.String()), filesScanned.FindStringSubmatch(out.String())
	if pages == nil || files == nil {
		return errors.New("pg_checksums did not print the number of checked pages")
	}
	checked.Pages, _ = strconv.ParseInt(pages[1], 10, 64)
	checked.Files, _ = strconv.ParseInt(files[1], 10, 64)
	return nil
}

// whileHidden calls run while paths have the names of temporary files. pg_checksums skips those, and takes almost any
// other file for a relation. The files get their names back, because the check of an index may need them.
func (r *Recoverer) whileHidden(paths []string, run func() error) error {
	hidden := func(i int) string {
		return filepath.Join(filepath.Dir(paths[i]), "pgsql_tmp.ram."+strconv.Itoa(i))
	}
	for i, path := range paths {
		if err := r.dir.User.Rename(path, hidden(i)); err != nil {
			return err
		}
	}
	err := run()
	for i, path := range paths {
		err = errors.Join(err, r.dir.User.Rename(hidden(i), path))
	}
	return err
}
