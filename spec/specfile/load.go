// Package specfile reads specs from files, directories and standard input for package hclspec,
// with variables, environment and included files, and writes formatted specs back.
package specfile

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
	"github.com/ramhq/ram/spec/ramdconf"
)

// Stdin is the path that means standard input.
const Stdin = "-"

// Options are the inputs of Load, mostly from the command line. The zero value has no variables and no standard input,
// and reads the environment of the process.
type Options struct {
	// Vars are "name=value" pairs from --var. Later ones take precedence.
	Vars []string
	// IgnoreUndeclared ignores the Vars that the spec does not declare.
	IgnoreUndeclared bool
	// VarFiles are paths of files of HCL attributes. Later ones take precedence.
	VarFiles []string
	// Root is the directory inside which file() and modules may read, usually the root of a repository: see [WorkTree].
	// Symbolic links cannot lead out of it. The directories of the spec's own files are readable in any case.
	Root string
	// Confined treats Root as the whole file system, for a tree that is not trusted. The paths given to [Load] and
	// VarFiles are then relative to Root and cannot lead out of it, and diagnostics name files relative to it.
	Confined bool
	// Overlay replaces the text of files of the spec, by [hclspec.Source.Name], to evaluate an edit before it is saved.
	Overlay map[string][]byte
	// SourceVarFiles replaces the var_files of the spec's source block if those are not literal strings, and so cannot
	// be known before the evaluation. The paths in either list are relative to Root. The files are read before
	// VarFiles, and are ignored without Root. If SourceVarFiles is nil and the load is not Confined, a first evaluation
	// computes the list.
	SourceVarFiles []string
	// Stdin is read for the path "-". If it is nil, that path is an error.
	Stdin io.Reader
	// LookupEnv implements env(). Nil means os.LookupEnv.
	LookupEnv func(name string) (string, bool)
	// Guarded denies the spec access to files that only root can read. Set it if the spec's authors are less privileged
	// than this process.
	Guarded bool
	// Evaluator evaluates the spec in a subprocess. If it is nil, the spec is evaluated in this process, which must
	// exit soon after ErrTooExpensive.
	Evaluator *Evaluator

	// hostVarFiles are read after VarFiles, and are never confined.
	hostVarFiles []string
	// isolated makes env() and file() find nothing.
	isolated bool
}

// Loaded is a spec and the files from which it was loaded.
type Loaded struct {
	// Spec is nil when a diagnostic is an error.
	Spec *spec.Cluster
	// Sources are the files of the spec in the order in which they were read. They do not contain the values of
	// variables.
	Sources []hclspec.Source
	// Modules are the files of the modules that the spec calls, with names as in [Inputs.Files], sorted.
	Modules []hclspec.Source
	// Files are the sorted absolute paths of all files that were read, including variable files and every file that
	// file() read or failed to read. A change to any of them may change the spec.
	Files []string
	// Dirs are the directories whose *.hcl files are the spec or a module, absolute and sorted. A
	// new file in one of them changes the spec.
	Dirs []string
	// Inputs are the values and files on which Spec depends, besides Sources. They are empty if Spec is nil.
	Inputs Inputs
	// Positions is [hclspec.Result.Positions].
	Positions map[string]string
	// Legacy is the result of converting an INI file of the legacy ramd. Its Spec is nil if there was no such file.
	Legacy ramdconf.Import
	// Location is [hclspec.Result.Location]. To connect to it, use [Locate] instead.
	Location hclspec.Location
}

// Inputs records what an evaluation read. It contains no secrets, so it can be stored with a revision and displayed.
type Inputs struct {
	// Variables are the values of all variables by name, as HCL expressions. A value that may be a secret is
	// [spec.Mask].
	Variables map[string]string
	// Files are the SHA-256 digests, in hexadecimal, of the files that were read by file() or as part of a module. The
	// keys are paths relative to [Options.Root], or else to the directory of the spec.
	Files map[string]string
}

// WorkTree returns the absolute path of the Git work tree that contains path, or "" if there is none. It does not run
// git. For [Stdin] it begins at the working directory.
func WorkTree(path string) string {
	if path == Stdin {
		path = "."
	}
	for dir := absolute(path); ; dir = filepath.Dir(dir) {
		if _, err := os.Lstat(filepath.Join(dir, ".git")); err == nil {
			return dir
		}
		if dir == filepath.Dir(dir) {
			return ""
		}
	}
}

// Text returns the source text that is stored with a revision. Multiple files are concatenated, each preceded by a
// comment with its name, with modules last. The defaults of sensitive variables are omitted.
func (l Loaded) Text() string {
	if len(l.Sources) == 1 && len(l.Modules) == 0 {
		return string(hclspec.WithoutSensitiveDefaults(l.Sources[0].Text))
	}
	var text strings.Builder
	for i, source := range slices.Concat(l.Sources, l.Modules) {
		if i < len(l.Sources) {
			source.Name = filepath.Base(source.Name)
		}
		fmt.Fprintf(&text, "# file: %s\n%s", source.Name, hclspec.WithoutSensitiveDefaults(source.Text))
		if !strings.HasSuffix(text.String(), "\n") {
			text.WriteByte('\n')
		}
	}
	return text.String()
}

// Load reads one spec from all paths together. A path is a file, "-", or a directory, whose *.hcl files are read in
// name order. An INI file of the legacy ramd is converted to a spec.
//
// Errors in the spec are returned as diagnostics. Load returns an error if a file cannot be read, if ctx is canceled,
// or if the evaluation exceeds its limits (ErrTooExpensive). Unless ctx is canceled, Loaded lists the files even then.
func Load(ctx context.Context, paths []string, opts Options) (Loaded, hclspec.Diagnostics, error) {
	var loaded Loaded
	var diagnostics hclspec.Diagnostics
	var err error
	read := make(chan struct{})
	go func() {
		defer close(read)
		loaded, diagnostics, err = load(ctx, paths, opts)
	}()
	select {
	case <-read:
		return loaded, diagnostics, err
	case <-ctx.Done(): // reading a named pipe or a terminal can block forever
		return Loaded{}, nil, fmt.Errorf("could not read the spec: %w", ctx.Err())
	}
}

// Locate returns the name and the addresses of the cluster of one spec. It ignores errors in other parts of the spec,
// such as a variable without a value, and omits each node whose host cannot be evaluated. Its errors are those of Load.
//
// A client looks up these hosts and connects to them, although the spec may come from an unreviewed pull request. A host
// name could thus carry a secret to its author. Therefore env() and file() find nothing in this evaluation.
func Locate(ctx context.Context, path string, opts Options) (hclspec.Location, error) {
	opts.isolated = true
	loaded, _, err := Load(ctx, []string{path}, opts)
	return loaded.Location, err
}

// load implements Load. It calls itself once more if only the evaluation reveals the var_files of the source block.
func load(ctx context.Context, paths []string, opts Options) (Loaded, hclspec.Diagnostics, error) {
	disk := newDisk(opts)
	sources, err := disk.sources(paths)
	if err != nil {
		return disk.loaded(nil, sources), nil, err
	}
	for i, source := range sources {
		if text, ok := opts.Overlay[source.Name]; ok {
			sources[i].Text = text
		}
	}
	parse := hclspec.Options{
		Env:              opts.LookupEnv,
		IgnoreUndeclared: opts.IgnoreUndeclared,
		ReadFile:         disk.include,
		ReadModule:       disk.module,
	}
	if parse.Env == nil {
		parse.Env = os.LookupEnv
	}
	if opts.isolated {
		parse.Env, parse.ReadFile = nil, nil
	}
	parse.Vars, err = splitVars(opts.Vars)
	if err != nil {
		return disk.loaded(nil, sources), nil, err
	}
	fromSource := sourceVarFiles(sources, opts)
	for _, path := range slices.Concat(fromSource, opts.VarFiles) {
		text, err := disk.read(path)
		if err != nil {
			return disk.loaded(nil, sources), nil, fmt.Errorf("variable file: %w", err)
		}
		parse.VarFiles = append(parse.VarFiles, hclspec.Source{Name: path, Text: text})
	}
	for _, path := range opts.hostVarFiles {
		// A separate disk is not confined, and does not record these files as part of the spec.
		text, err := newDisk(Options{}).read(path)
		if err != nil {
			return disk.loaded(nil, sources), nil, fmt.Errorf("variable file: %w", err)
		}
		parse.VarFiles = append(parse.VarFiles, hclspec.Source{Name: path, Text: text})
	}
	result, err := opts.Evaluator.Evaluate(ctx, sources, parse)
	if err != nil {
		return disk.loaded(nil, sources), nil, err
	}
	firstUnconfinedPass := opts.SourceVarFiles == nil && !opts.Confined
	// The evaluation has found variable files of the source block that were not read before it.
	unread := firstUnconfinedPass && len(result.SourceVarFiles) > 0 && len(fromSource) == 0
	switch {
	case unread && opts.Root != "" && !slices.Contains(paths, Stdin): // the list is computed, or comes from a module
		opts.SourceVarFiles = result.SourceVarFiles
		return load(ctx, paths, opts)
	case unread && len(opts.VarFiles) == 0:
		// Without a root the files cannot be found, and standard input cannot be read twice. There is no warning with
		// --var-file, which is the remedy.
		result.Diagnostics = append(result.Diagnostics, varFilesNotRead)
	}
	loaded := disk.loaded(result.Cluster, sources)
	loaded.Location = result.Location
	if loaded.Spec != nil {
		loaded.Inputs = Inputs{Variables: result.Variables, Files: disk.digests}
		loaded.Positions = result.Positions
	}
	return loaded, result.Diagnostics, nil
}

// sourceVarFiles returns the paths of the variable files that the source block names.
func sourceVarFiles(sources []hclspec.Source, opts Options) (paths []string) {
	if opts.Root == "" {
		return nil
	}
	files, literal := hclspec.SourceVarFiles(sources)
	if !literal {
		files = opts.SourceVarFiles
	}
	for _, file := range files {
		switch {
		case !filepath.IsLocal(file): // validation reports it
		case opts.Confined:
			paths = append(paths, file)
		default:
			paths = append(paths, filepath.Join(opts.Root, file))
		}
	}
	return paths
}

var varFilesNotRead = hclspec.Diagnostic{
	Severity: spec.SeverityWarning,
	Summary:  "the var_files of the source block were not read, because the spec is not a file in a Git work tree",
	Detail:   "use a clone of the repository, or name them with --var-file",
}

func splitVars(vars []string) (map[string]string, error) {
	values := make(map[string]string, len(vars))
	for _, v := range vars {
		name, value, ok := strings.Cut(v, "=")
		if name = strings.TrimSpace(name); !ok || name == "" {
			return nil, fmt.Errorf("--var %s has no value; write --var name=value", name)
		}
		values[name] = value
	}
	return values, nil
}
