// Plot generates SVG charts from benchmark results.
//
// Usage:
//
//	go run ./testscripts/harness/plot -out DIR FILE...
//
// Each FILE is the output of go test -bench. Charts without results are omitted. "make bench" runs this command.
package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
)

func main() {
	out := flag.String("out", ".", "directory that the pictures are written to")
	flag.Parse()
	if err := run(*out, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "plot:", err)
		os.Exit(1)
	}
}

func run(out string, files []string) error {
	pictures, err := draw(files)
	if err != nil {
		return err
	}
	if len(pictures) == 0 {
		return nil
	}
	if err := os.MkdirAll(out, 0o755); err != nil {
		return err
	}
	for _, p := range pictures {
		path := filepath.Join(out, p.name)
		if err := os.WriteFile(path, []byte(p.svg), 0o644); err != nil {
			return err
		}
		fmt.Println(path)
	}
	return nil
}

// picture is one SVG file.
type picture struct{ name, svg string }

// draw returns every chart for which the files contain results.
func draw(files []string) ([]picture, error) {
	var pictures []picture
	measured := results{}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		measured.add(string(text))
	}
	for _, c := range charts {
		if svg := c.draw(measured); svg != "" {
			pictures = append(pictures, picture{c.file, svg})
		}
	}
	return pictures, nil
}
