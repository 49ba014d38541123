package config

import (
	"fmt"
	"os"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/conf"
	"dfs/internal/rpc"
)

// Each daemon has one configuration struct. Every field is a key of the TOML file, a flag (with "-"
// for "_"), and an environment variable (in capitals, after DFS_<SECTION>_). Later layers override
// earlier ones: defaults, file, environment, flags. A field's tags declare its allowed values,
// which apply to every layer.

// Layered is a configuration struct with the origin of every value.
type Layered struct {
	Section       string            // master, chunkserver or gateway
	Config        any               // pointer to the struct
	Origin        map[string]string // by key: "default", a file, a variable or a flag
	Sizes         map[string]string // by key: a size as the user wrote it, since a size has several spellings
	generatedFile string            // the path of the file, if WriteConfig generated it
}

// NewLayered returns the configuration of one section. config points to a struct with the defaults.
func NewLayered(section string, config any) *Layered {
	l := &Layered{Section: section, Config: config, Origin: map[string]string{}, Sizes: map[string]string{}}
	for _, s := range l.Settings() {
		l.Origin[s.Name] = "default"
	}
	return l
}

// Settings returns the keys in the order of the struct's fields.
func (l *Layered) Settings() []conf.Key { return conf.Keys(l.Config) }

// set parses text into a key and records its origin.
func (l *Layered) set(k conf.Key, text, origin string) error {
	if err := k.Set(text); err != nil {
		return err
	}
	l.Origin[k.Name] = origin
	if _, ok := k.Value.Interface().(conf.Size); ok {
		number, unit := conf.CutSize(text)
		l.Sizes[k.Name] = number + unit
	}
	return nil
}

// Variable returns the name of a key's environment variable.
func (l *Layered) Variable(key string) string {
	return "DFS_" + strings.ToUpper(l.Section) + "_" + strings.ToUpper(key)
}

// LoadEnv reads DFS_<SECTION>_<KEY>. It does not ignore an empty variable, because the user who set
// the variable expected it to have an effect.
func (l *Layered) LoadEnv(lookup func(string) (string, bool)) error {
	for _, s := range l.Settings() {
		name := l.Variable(s.Name)
		text, ok := lookup(name)
		if !ok {
			continue
		}
		if err := l.set(s, text, name); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

// AddFlags declares a flag for every key, and --config.
func (l *Layered) AddFlags(flags *pflag.FlagSet) {
	add := func(name, usage string) {
		flags.String(name, "", usage)
		flags.Lookup(name).Annotations = map[string][]string{layeredFlag: nil}
	}
	add("config", "TOML configuration file ("+l.Variable("config")+")")
	for _, s := range l.Settings() {
		add(s.Flag(), fmt.Sprintf("%s [%s] (%s)", s.Usage(), s.Text(), l.Variable(s.Name)))
	}
}

const layeredFlag = "layered"

// IsLayered reports whether AddFlags has added a flag.
func IsLayered(f *pflag.Flag) bool {
	_, ok := f.Annotations[layeredFlag]
	return ok
}

// Load applies file, environment and flags, in this order.
func (l *Layered) Load(flags *pflag.FlagSet, lookup func(string) (string, bool)) error {
	path, given, from := "", false, l.Variable("config")
	if f := flags.Lookup("config"); f.Changed {
		path, given, from = f.Value.String(), true, "--config"
	} else {
		path, given = lookup(from)
	}
	switch {
	case given && path == "":
		return cli.UsageIfFlag(from, fmt.Errorf("%s is empty: expected a TOML file", from))
	case given:
		if err := l.LoadFile(path); err != nil {
			return err
		}
	}
	if err := l.LoadEnv(lookup); err != nil {
		return err
	}
	for _, s := range l.Settings() {
		f := flags.Lookup(s.Flag())
		if f == nil || !f.Changed {
			continue
		}
		if err := l.set(s, f.Value.String(), "--"+f.Name); err != nil {
			return &cli.UsageError{Text: fmt.Sprintf("--%s: %v", f.Name, err)}
		}
	}
	return l.Check()
}

// Check returns an error for the first invalid value. The error names the key, the value's origin
// and the allowed values.
func (l *Layered) Check() error {
	encrypted := false
	for _, s := range l.Settings() {
		encrypted = encrypted || s.Name == "tls_dir" && s.Value.String() != ""
	}
	for _, s := range l.Settings() {
		want, err := checkKey(s, ListenRule(s.Name, encrypted))
		switch {
		case err != nil:
			return err
		case want == "":
			continue
		}
		shown := s.Text()
		if s.Value.Kind() == reflect.String {
			shown = strconv.Quote(shown)
		}
		if s.Value.Kind() == reflect.Slice {
			shown = TOMLText(s)
		}
		return cli.UsageIfFlag(l.Origin[s.Name], fmt.Errorf("%s is %s (from %s): expected %s", s.Name, shown, l.Origin[s.Name], want))
	}
	return nil
}

// checkKey returns "" for a valid value, and otherwise describes the allowed values.
func checkKey(k conf.Key, mayListen func(addr string) error) (want string, err error) {
	if want, err = k.Check(); want != "" || err != nil {
		return want, err
	}
	wrong := false
	address := k.Tag.Get("address")
	switch v := k.Value.Interface().(type) {
	case string:
		wrong = v == "" && k.Tag.Get("empty") == "" || v != "" && address == "own" && mayListen(v) != nil
	case []string:
		if len(v) == 0 && k.Tag.Get("empty") != "" {
			break
		}
		if wrong = len(v) == 0 || slices.Contains(v, ""); address == "others" {
			_, err := cli.ParseMasters(strings.Join(v, ","))
			wrong = err != nil
		}
	}
	if wrong {
		return k.Usage(), nil
	}
	return checkTilde(k), nil
}

// checkTilde is checkKey for paths that begin with ~, which only a shell expands. It accepts such a
// path if it exists literally.
func checkTilde(k conf.Key) string {
	for path := range strings.SplitSeq(k.Text(), ",") {
		if path != "~" && !strings.HasPrefix(path, "~/") {
			continue // without a stat, because its disk may hang
		}
		if _, err := os.Stat(path); err != nil {
			return "an absolute path, because dfs does not expand ~"
		}
	}
	return ""
}

// ListenRule returns the check for the listen address in a key. Only http_listen, and listen with
// encryption, may be an address other than loopback.
func ListenRule(key string, encrypted bool) func(addr string) error {
	if key == "http_listen" || key == "listen" && encrypted {
		return rpc.CheckListenAddrForTLS
	}
	return rpc.CheckListenAddr
}
