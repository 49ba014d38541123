package releasetest

import (
	"bytes"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"dfs/internal/suite"
)

// TestAPI checks that everything that the last release exported from client and testcluster still
// exists, with the same type.
func TestAPI(t *testing.T) {
	suite.NoRace(t)
	now := promisedAPI(t)
	for name, was := range kept(t, ".api") {
		mustKeep(t, name, was, now)
	}
}

// promisedAPI returns the API of the SDK, and what testcluster has beyond that.
func promisedAPI(t *testing.T) facts {
	all := apiOf(load(t, "dfs/client"))
	for name, text := range apiOf(load(t, "dfs/testcluster")) {
		if all[name] != text {
			all["testcluster: "+name] = text
		}
	}
	return all
}

// load returns a package as the compiler sees it.
func load(t *testing.T, path string) *types.Package {
	t.Helper()
	exports, err := parseFacts(goList(t, "-export", "-deps", "-f", "{{.ImportPath}}\t{{.Export}}", path))
	if err != nil {
		t.Fatal(err)
	}
	compiled := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
	pkg, err := compiled.Import(path)
	if err != nil {
		t.Fatal(err)
	}
	return pkg
}

func goList(t *testing.T, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", append([]string{"list"}, args...)...)
	var errOut bytes.Buffer
	cmd.Stderr = &errOut
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v: %s", err, errOut.Bytes())
	}
	return string(out)
}

// api collects a package's exported names, and the exported parts of the module's other types that
// it exposes.
type api struct {
	facts facts
	seen  map[*types.TypeName]bool
	next  []*types.TypeName
}

func apiOf(pkg *types.Package) facts {
	a := &api{facts: facts{}, seen: map[*types.TypeName]bool{}}
	for _, name := range pkg.Scope().Names() {
		o := pkg.Scope().Lookup(name)
		if !o.Exported() {
			continue
		}
		text := a.text(o.Type())
		switch o := o.(type) {
		case *types.Const:
			a.facts["const "+name] = text + " = " + o.Val().ExactString()
		case *types.Var:
			a.facts["var "+name] = text
		case *types.Func:
			a.facts["func "+name] = text
		case *types.TypeName:
			a.facts["type "+name] = text // the type itself, or the target of an alias
		}
	}
	for len(a.next) > 0 {
		o := a.next[0]
		a.next = a.next[1:]
		a.add(o)
	}
	return a.facts
}

// text formats a type with full package paths. It resolves aliases, because a new name for a type
// breaks no program.
func (a *api) text(t types.Type) string {
	a.visit(t)
	return types.TypeString(unalias(t), nil)
}

// add records a named type.
func (a *api) add(o *types.TypeName) {
	name := o.Pkg().Path() + "." + o.Name()
	t := o.Type()
	plain := true // false for an opaque handle, which programs neither compare nor copy
	switch u := t.Underlying().(type) {
	case *types.Interface:
		a.facts["interface "+name] = a.text(u) // as a whole: an implementation needs every method
		return
	case *types.Struct:
		plain = false
		for f := range u.Fields() {
			if f.Exported() {
				plain = true
				a.facts["field "+name+"."+f.Name()] = a.text(f.Type())
			}
		}
	default:
		a.facts["underlying "+name] = a.text(u)
	}
	if plain && types.Comparable(t) {
		a.facts["compare "+name] = "=="
	}
	for _, receiver := range []types.Type{t, types.NewPointer(t)} {
		for m := range types.NewMethodSet(receiver).Methods() {
			if m.Obj().Exported() {
				a.facts[fmt.Sprintf("method (%s) %s", types.TypeString(receiver, nil), m.Obj().Name())] = a.text(m.Type())
			}
		}
	}
}

// visit finds the named types of this module in a type.
func (a *api) visit(t types.Type) {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		if o := t.Obj(); o.Pkg() != nil && strings.HasPrefix(o.Pkg().Path(), "dfs/") && !a.seen[o] {
			a.seen[o] = true
			a.next = append(a.next, o)
		}
	case *types.Pointer:
		a.visit(t.Elem())
	case *types.Slice:
		a.visit(t.Elem())
	case *types.Array:
		a.visit(t.Elem())
	case *types.Chan:
		a.visit(t.Elem())
	case *types.Map:
		a.visit(t.Key())
		a.visit(t.Elem())
	case *types.Signature:
		for _, tuple := range []*types.Tuple{t.Params(), t.Results()} {
			for v := range tuple.Variables() {
				a.visit(v.Type())
			}
		}
	case *types.Interface:
		for m := range t.Methods() {
			a.visit(m.Type())
		}
	case *types.Struct:
		for f := range t.Fields() {
			a.visit(f.Type())
		}
	}
}

// unalias replaces every alias in a type, and leaves out the names of parameters and results, which
// no caller uses.
func unalias(t types.Type) types.Type {
	tuple := func(old *types.Tuple) *types.Tuple {
		var vars []*types.Var
		for v := range old.Variables() {
			vars = append(vars, types.NewParam(token.NoPos, nil, "", unalias(v.Type())))
		}
		return types.NewTuple(vars...)
	}
	switch t := types.Unalias(t).(type) {
	case *types.Pointer:
		return types.NewPointer(unalias(t.Elem()))
	case *types.Slice:
		return types.NewSlice(unalias(t.Elem()))
	case *types.Array:
		return types.NewArray(unalias(t.Elem()), t.Len())
	case *types.Chan:
		return types.NewChan(t.Dir(), unalias(t.Elem()))
	case *types.Map:
		return types.NewMap(unalias(t.Key()), unalias(t.Elem()))
	case *types.Signature:
		return types.NewSignatureType(nil, nil, nil, tuple(t.Params()), tuple(t.Results()), t.Variadic())
	case *types.Interface:
		var methods []*types.Func
		for m := range t.Methods() {
			methods = append(methods, types.NewFunc(token.NoPos, m.Pkg(), m.Name(), unalias(m.Type()).(*types.Signature)))
		}
		slices.SortFunc(methods, func(a, b *types.Func) int { return strings.Compare(a.Name(), b.Name()) })
		return types.NewInterfaceType(methods, nil).Complete()
	default:
		return t
	}
}

// TestAPIRules changes a small package and checks which changes are reported as breaking.
func TestAPIRules(t *testing.T) {
	const before = `
		type ID uint64
		type Info struct { Size int64; id ID }
		func (Info) Name() string { return "" }
		type Handle struct { n int }
		func (*Handle) Do(id ID, more ...string) (err error) { return nil }
		type Watcher interface { Changed(ID) }
		const Max = 5
		func Open(path string, w Watcher) (*Handle, Info) { return nil, Info{} }`
	for _, c := range []struct {
		old, new string
		lost     []string
	}{
		{"", "", nil},
		{"(id ID, more", "(inode Number, m", nil},
		{"type Watcher", "type New struct{}; type Watcher", nil},
		{"Size int64;", "Size int64; More bool;", nil},
		{"struct { n int }", "struct { n []int }", nil},
		{"Max = 5", "Max = 6", []string{"const Max"}},
		{"Size int64", "Size int", []string{"field dfs/p.Info.Size"}},
		{"id ID }", "id []ID }", []string{"compare dfs/p.Info"}},
		{"(Info) Name", "(*Info) Name", []string{"method (dfs/p.Info) Name"}},
		{"Changed(ID)", "Changed(ID); Gone()", []string{"interface dfs/p.Watcher"}},
		{"more ...string", "more []string", []string{"method (*dfs/p.Handle) Do"}},
		{"type ID uint64", "type ID int64", []string{"underlying dfs/p.ID"}},
		{"func Open", "func open", []string{"func Open"}},
	} {
		parse := func(source string) facts {
			set := token.NewFileSet()
			file, err := parser.ParseFile(set, "p.go", "package p; type Number = ID;"+source, 0)
			if err != nil {
				t.Fatal(err)
			}
			pkg, err := (&types.Config{}).Check("dfs/p", set, []*ast.File{file}, nil)
			if err != nil {
				t.Fatal(err)
			}
			return apiOf(pkg)
		}
		var lost []string
		for _, text := range parse(before).lost(parse(strings.Replace(before, c.old, c.new, 1))) {
			name, _, _ := strings.Cut(text, " was\n")
			lost = append(lost, strings.TrimSuffix(name, " is gone"))
		}
		if !slices.Equal(lost, c.lost) {
			t.Errorf("%q in place of %q: lost are %q, want %q", c.new, c.old, lost, c.lost)
		}
	}
}
