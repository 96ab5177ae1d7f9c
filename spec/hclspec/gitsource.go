package hclspec

import (
	"bytes"
	"slices"

	"github.com/hashicorp/hcl/v2/hclsyntax"

	"github.com/ramhq/ram/spec"
)

// readSourceBlock reads the source block of a cluster, if it has one.
func readSourceBlock(cluster *block) (source *spec.Source) {
	cluster.named("source", func(kind string, b *block) {
		s := spec.NewSource()
		readSource(b, &s)
		switch {
		case b.grammarOnly:
		case kind != spec.SourceGit:
			b.r.errorAt(b.header, `write source "git"`, "there is no source of the kind %q", kind)
		case source != nil:
			b.r.errorAt(b.header, "remove one of them", "the cluster has a second source block")
		default:
			source = &s
		}
	})
	return source
}

func readSource(b *block, s *spec.Source) {
	b.text("url", &s.URL)
	b.require("url", `url = "ssh://git@git.example.org/ops/databases.git"`)
	if attr := b.attrs["url"]; attr != nil && s.URL != "" {
		v, _ := b.r.eval(attr.Expr)
		b.rejectReadableSecret(b.at("url"), attr.Expr.Range(), "url",
			"write the URL without credentials, and name them with token_file or ssh_key_file", v)
	}
	b.text("branch", &s.Branch)
	b.text("tag", &s.Tag)
	b.text("path", &s.Path)
	b.strings("var_files", &s.VarFiles, `var_files = ["env/prod.vars"]`, nil)
	if len(s.VarFiles) == 0 {
		s.VarFiles = nil
	}
	b.duration("interval", &s.Interval)
	b.duration("timeout", &s.Timeout)
	b.text("ssh_key_file", &s.SSHKeyFile)
	b.text("known_hosts_file", &s.KnownHostsFile)
	b.text("token_file", &s.TokenFile)
	b.text("ca_file", &s.CAFile)
	b.text("webhook_secret_file", &s.WebhookSecretFile)
	b.text("allowed_signers", &s.AllowedSigners)
	b.text("require_approval_for", &s.RequireApprovalFor)
}

func encodeSource(w writer, s, defaults spec.Source) {
	w.text("url", s.URL)
	w.textUnlessDefault("branch", s.Branch, "")
	w.textUnlessDefault("tag", s.Tag, "")
	w.textUnlessDefault("path", s.Path, defaults.Path)
	if len(s.VarFiles) > 0 {
		w.strings("var_files", s.VarFiles)
	}
	w.textUnlessDefault("interval", s.Interval.String(), defaults.Interval.String())
	w.textUnlessDefault("timeout", s.Timeout.String(), defaults.Timeout.String())
	w.textUnlessDefault("ssh_key_file", s.SSHKeyFile, "")
	w.textUnlessDefault("known_hosts_file", s.KnownHostsFile, "")
	w.textUnlessDefault("token_file", s.TokenFile, "")
	w.textUnlessDefault("ca_file", s.CAFile, "")
	w.textUnlessDefault("webhook_secret_file", s.WebhookSecretFile, "")
	w.textUnlessDefault("allowed_signers", s.AllowedSigners, "")
	w.textUnlessDefault("require_approval_for", s.RequireApprovalFor, defaults.RequireApprovalFor)
}

// SourceVarFiles returns the var_files of a spec's source block without evaluating anything, because they are needed to
// evaluate the spec. It returns false if there is no source block, or if var_files is not a list of literal strings.
func SourceVarFiles(sources []Source) (files []string, literal bool) {
	for _, source := range sources {
		f := newFile(source)
		if !bytes.Contains(source.Text, []byte("source")) || f.parse().HasErrors() {
			continue
		}
		for _, cluster := range f.body.Blocks {
			i := slices.IndexFunc(cluster.Body.Blocks, func(b *hclsyntax.Block) bool { return b.Type == "source" })
			if cluster.Type == "cluster" && i >= 0 {
				return literalStrings(cluster.Body.Blocks[i].Body.Attributes["var_files"])
			}
		}
	}
	return nil, false
}

// literalStrings returns the value of an attribute that is a list of literal strings. A nil attribute is an empty list.
func literalStrings(attr *hclsyntax.Attribute) (list []string, literal bool) {
	if attr == nil {
		return nil, true
	}
	tuple, ok := attr.Expr.(*hclsyntax.TupleConsExpr)
	if !ok {
		return nil, false
	}
	for _, element := range tuple.Exprs {
		template, ok := element.(*hclsyntax.TemplateExpr)
		if !ok || !template.IsStringLiteral() {
			return nil, false
		}
		v, _ := template.Value(nil)
		list = append(list, v.AsString())
	}
	return list, true
}
