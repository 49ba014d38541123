package config

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/pelletier/go-toml/v2"

	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/conf"
)

// LoadFile reads a TOML file, and reports errors with file, line and column. Keys may be spelled
// like flags, with "-" for "_", and any value may be a quoted string in the flag's syntax.
func (l *Layered) LoadFile(path string) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return fmt.Errorf("reading the configuration: %w", err)
	}
	text, err := conf.PlainText(data)
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	if bytes.HasPrefix(text, []byte(GeneratedMark)) {
		l.generatedFile = path
	}
	var given map[string]any
	var wrong *toml.DecodeError
	switch err := toml.Unmarshal(text, &given); {
	case errors.As(err, &wrong):
		row, column := wrong.Position()
		what := strings.TrimPrefix(wrong.Error(), "toml: ")
		if r := runeAt(text, row, column); r > unicode.MaxASCII && unicode.IsSpace(r) {
			what = fmt.Sprintf("the character %U looks like a space but is not valid in TOML; replace it with an ordinary space", r)
		}
		return fmt.Errorf("%s:%d:%d: %s", path, row, column, what)
	case err != nil:
		return fmt.Errorf("%s: %w", path, err)
	}
	known := map[string]conf.Key{}
	for _, s := range l.Settings() {
		known[s.Name] = s
	}
	keys := slices.SortedFunc(maps.Keys(given), func(a, b string) int { return cmp.Compare(keyOffset(text, a), keyOffset(text, b)) })
	done := map[string]bool{}
	var all []error
	for _, key := range keys {
		name := strings.ToLower(strings.ReplaceAll(key, "-", "_"))
		s, ok := known[name]
		switch {
		case !ok:
			err = fmt.Errorf("unknown key %q for the %s%s", key, l.Section, l.hint(name, given[key]))
		case done[name]:
			err = fmt.Errorf("%s is set twice", name)
		default:
			err = l.setTOML(s, given[key], path)
		}
		done[name] = true
		if err != nil {
			all = append(all, fmt.Errorf("%s:%s: %w", path, conf.Position(text, keyOffset(text, key)), err))
		}
	}
	return errors.Join(all...)
}

// hint suggests a correction for an unknown key.
func (l *Layered) hint(key string, value any) string {
	if _, ok := value.(map[string]any); ok {
		return "; write the keys at the top level, without a [table] header"
	}
	var known []string
	for _, s := range l.Settings() {
		known = append(known, s.Name)
	}
	if near := cli.Nearest(key, known); len(near) > 0 {
		return "; did you mean " + near[0] + "?"
	}
	return ""
}

// setTOML sets a key from a decoded TOML value.
func (l *Layered) setTOML(s conf.Key, value any, path string) error {
	text := ""
	switch v := value.(type) {
	case string:
		text = v
	case int64, float64:
		text = fmt.Sprint(v)
	case bool:
		if !strings.HasPrefix(s.Tag.Get("choice"), "on") {
			return fmt.Errorf("%s: expected %s", s.Name, s.Usage())
		}
		text = map[bool]string{true: "on", false: "off"}[v]
	case []any:
		if s.Value.Kind() != reflect.Slice {
			return fmt.Errorf("%s: expected %s", s.Name, s.Usage())
		}
		list := []string{}
		for _, item := range v {
			one, ok := item.(string)
			if !ok {
				return fmt.Errorf("%s: expected %s", s.Name, s.Usage())
			}
			list = append(list, strings.TrimSpace(one))
		}
		s.Value.Set(reflect.ValueOf(list))
		l.Origin[s.Name] = path
		return nil
	default:
		return fmt.Errorf("%s: expected %s", s.Name, s.Usage())
	}
	if err := l.set(s, text, path); err != nil {
		return fmt.Errorf("%s: %w", s.Name, err)
	}
	return nil
}

// runeAt returns the character at a line and a byte column, both counted from 1.
func runeAt(text []byte, row, column int) rune {
	lines := bytes.SplitN(text, []byte("\n"), row+1)
	if row > len(lines) || column > len(lines[row-1]) {
		return 0
	}
	r, _ := utf8.DecodeRune(lines[row-1][column-1:])
	return r
}

// keyOffset returns the offset of a top-level key, which begins a line.
func keyOffset(text []byte, key string) int {
	m := regexp.MustCompile(`(?m)^[ \t\[]*["']?(` + regexp.QuoteMeta(key) + `)["' \t]*[=.\]]`).FindSubmatchIndex(text)
	if m == nil {
		return len(text)
	}
	return m[2]
}

// TOMLText formats a value in TOML syntax.
func TOMLText(k conf.Key) string {
	switch v := k.Value.Interface().(type) {
	case []string:
		quoted := make([]string, len(v))
		for i, s := range v {
			quoted[i] = strconv.Quote(s)
		}
		return "[" + strings.Join(quoted, ", ") + "]"
	case int:
		return strconv.Itoa(v)
	}
	return strconv.Quote(k.Text())
}
