package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"regexp"
	"strings"
)

// call is a use of a function or of SQL that deletes or renames data, promotes, or signals a server.
type call struct {
	name     string
	position position
}

var (
	// destructiveFunction matches the functions of the standard library, of the SDKs and of ram itself.
	destructiveFunction = regexp.MustCompile(
		`(^|\.)((Remove|Rename|Delete|Kill|Promote)([A-Z]\w*)?|Renameat2?|Unlink(at)?|Rmdir|(T|Ft)runcate|(PidfdSend)?Signal|SysvShmCtl)$`)
	// harmlessCall matches the calls of those that only change or convert values, or that round a time.
	harmlessCall = regexp.MustCompile(`^(slices|maps)\.|^(os|syscall)\.Signal\(|\btime\..*\.Truncate\(|\.Truncate\(time\.`)
	// systemPackage matches the functions that are also found if they are passed to another one.
	systemPackage  = regexp.MustCompile(`^(os|syscall|unix)\.`)
	destructiveSQL = regexp.MustCompile(
		`\b(pg_promote|pg_(terminate|cancel)_backend|pg_drop_replication_slot)\(|^.(DROP|TRUNCATE) [A-Z]+|RENAME TO`)
)

// destructiveCalls returns the calls in the functions of a Go file. It recognizes them by their names, so it may return
// harmless ones too.
func destructiveCalls(path string) ([]call, error) {
	files := token.NewFileSet()
	source, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	var calls []call
	add := func(node ast.Node, name string) {
		at := files.Position(node.Pos())
		calls = append(calls, call{name, position{at.Line, at.Column}})
	}
	constants := constantsWithSQL(source)
	inspect := func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.CallExpr:
			for _, name := range functionsOf(node) {
				if destructiveFunction.MatchString(name) && !harmlessCall.MatchString(types.ExprString(node)) {
					add(node, name)
				}
			}
		case *ast.BasicLit:
			if sql := sqlIn(node); sql != "" {
				add(node, sql)
			}
		case *ast.Ident:
			if sql := constants[node.Name]; sql != "" {
				add(node, sql)
			}
		}
		return true
	}
	for _, declaration := range source.Decls {
		if function, is := declaration.(*ast.FuncDecl); is && function.Body != nil {
			ast.Inspect(function.Body, inspect)
		}
	}
	return calls, nil
}

// functionsOf returns the function that is called, and the system calls among its arguments.
func functionsOf(c *ast.CallExpr) []string {
	names := []string{types.ExprString(c.Fun)}
	for _, argument := range c.Args {
		if selector, is := argument.(*ast.SelectorExpr); is && systemPackage.MatchString(types.ExprString(selector)) {
			names = append(names, types.ExprString(selector))
		}
	}
	return names
}

// sqlIn returns the destructive part of a literal, or "" if it has none.
func sqlIn(literal *ast.BasicLit) string {
	return strings.Trim(destructiveSQL.FindString(literal.Value), "\"`(")
}

// constantsWithSQL returns the destructive SQL in the top-level constants of a file, by their names.
func constantsWithSQL(source *ast.File) map[string]string {
	found := map[string]string{}
	for _, declaration := range source.Decls {
		constants, is := declaration.(*ast.GenDecl)
		if !is || constants.Tok != token.CONST {
			continue
		}
		for _, spec := range constants.Specs {
			for node := range ast.Preorder(spec) {
				if literal, is := node.(*ast.BasicLit); is && sqlIn(literal) != "" {
					found[spec.(*ast.ValueSpec).Names[0].Name] = sqlIn(literal)
				}
			}
		}
	}
	return found
}
