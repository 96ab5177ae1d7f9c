package hclspec

// Options are the inputs of a spec other than its own text. The zero value provides no variables, environment or files.
type Options struct {
	// Vars are the values of variables by name, from --var name=value. They override those of VarFiles.
	Vars map[string]string
	// IgnoreUndeclared ignores the Vars that the spec does not declare, for values that are given to many specs.
	IgnoreUndeclared bool
	// VarFiles are files with the values of variables as HCL attributes. Later files override earlier ones.
	VarFiles []Source
	// Env looks up an environment variable for env(). If it is nil, no variable is set.
	Env func(name string) (value string, found bool)
	// ReadFile reads a file for the function file(). Like the names of the sources, the name is absolute or relative to
	// the working directory. Nil means that there are no files.
	ReadFile func(name string) ([]byte, error)
	// ReadModule returns the *.hcl files of a directory, for a module block. Their names begin with dir, which is
	// absolute or relative to the working directory. Nil means that there are no modules.
	ReadModule func(dir string) ([]Source, error)
}
