package specfile

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/google/renameio/v2"

	"github.com/ramhq/ram/spec/hclspec"
)

// Formatted is one file before and after Format.
type Formatted struct {
	// Path is a path passed to Format, or that of a file in a directory passed to it. "-" is standard input.
	Path          string
	Before, After []byte
}

// Changed reports whether the file was not in the standard layout.
func (f Formatted) Changed() bool { return !bytes.Equal(f.Before, f.After) }

// Save replaces the file atomically and keeps its permissions. It does nothing if the file is unchanged, and returns an
// error for standard input.
func (f Formatted) Save() error {
	if !f.Changed() {
		return nil
	}
	if f.Path == Stdin {
		return errors.New("standard input cannot be rewritten; write the result elsewhere")
	}
	target, err := filepath.EvalSymlinks(f.Path) // preserve the link
	if err != nil {
		return fmt.Errorf("save formatted spec: %w", err)
	}
	if err := renameio.WriteFile(target, f.After, 0o644, renameio.WithExistingPermissions()); err != nil {
		return fmt.Errorf("save formatted spec: %w", err)
	}
	return nil
}

// Format returns the named files in the canonical layout, without writing them. Files with syntax errors are omitted
// and reported in the diagnostics. It returns an error if a file cannot be read or is an INI file of the legacy ramd.
// Only opts.Stdin is used.
func Format(paths []string, opts Options) ([]Formatted, hclspec.Diagnostics, error) {
	disk := newDisk(opts)
	files, err := disk.expand(paths)
	if err != nil {
		return nil, nil, err
	}
	var formatted []Formatted
	var broken hclspec.Diagnostics
	for _, path := range files {
		source, err := disk.source(path)
		if err != nil {
			return nil, nil, err
		}
		if disk.legacy.Spec != nil {
			return nil, nil, fmt.Errorf(
				"%s is a configuration file of the older ramd: convert it to a spec with ramctrl spec import", path)
		}
		after, err := hclspec.Format(source.Name, source.Text)
		if found, ok := errors.AsType[hclspec.Diagnostics](err); ok {
			broken = append(broken, found...)
			continue
		}
		formatted = append(formatted, Formatted{Path: path, Before: source.Text, After: after})
	}
	return formatted, broken, nil
}
