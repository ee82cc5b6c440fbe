// Judges a history of `plimsoll-sim run --history-for porcupine`, and draws it.
//
// The whole database is one object, and a transaction is one operation on it. If that object is
// linearizable, the transactions are strictly serializable. See
// docs/internals/verification.md#external-checkers.
package main

import (
	"encoding/json"
	"fmt"
	"os"
	"reflect"
	"time"

	"github.com/anishathalye/porcupine"
)

type step struct {
	Op         string
	Key, Value uint64
}

// Each key has a list. That of a register has one value at most.
type database map[uint64][]uint64

// What each read of a transaction saw; nil if its end is unknown.
type reads [][]uint64

// apply evaluates a transaction over a copy of the state, and compares what it reads.
func apply(state, input, output interface{}) (bool, interface{}) {
	next, found := database{}, reads{}
	for key, list := range state.(database) {
		next[key] = list
	}
	for _, step := range input.([]step) {
		list := append([]uint64{}, next[step.Key]...)
		switch step.Op {
		case "read":
			found = append(found, list)
		case "write":
			next[step.Key] = []uint64{step.Value}
		case "append":
			next[step.Key] = append(list, step.Value)
		default:
			check(fmt.Errorf("%q is no step: write the file with --history-for porcupine", step.Op))
		}
	}
	return output.(reads) == nil || reflect.DeepEqual(found, output), next
}

func load(path string) (history []porcupine.Operation) {
	var calls []struct {
		ClientId     int
		Input        []step
		Output       reads
		Call, Return int64
	}
	text, err := os.ReadFile(path)
	check(err)
	check(json.Unmarshal(text, &calls))
	for _, c := range calls {
		history = append(history, porcupine.Operation{
			ClientId: c.ClientId, Input: c.Input, Call: c.Call, Output: c.Output, Return: c.Return,
		})
	}
	return history
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(64)
	}
}

func main() {
	if len(os.Args) != 3 {
		check(fmt.Errorf("usage: %s HISTORY.json PAGE.html", os.Args[0]))
	}
	model := porcupine.Model{
		Init:  func() interface{} { return database{} },
		Step:  apply,
		Equal: reflect.DeepEqual,
	}
	result, info := porcupine.CheckOperationsVerbose(model, load(os.Args[1]), time.Minute)
	fmt.Println(result)
	check(porcupine.VisualizePath(model, info, os.Args[2]))
	if result != porcupine.Ok {
		os.Exit(1)
	}
}
