// Reads the history of one register from each line, and prints Porcupine's verdict: Ok, Illegal or Unknown.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

// An operation found one value in the register and left another; a read left the same.
type operation struct {
	Begun, Ended, Found, Left int64
}

var register = porcupine.Model{
	Init: func() any { return int64(0) },
	Step: func(state, input, _ any) (bool, any) {
		done := input.(operation)
		return state == done.Found, done.Left
	},
}

func main() {
	for lines := json.NewDecoder(os.Stdin); lines.More(); {
		var told []operation
		if err := lines.Decode(&told); err != nil {
			log.Fatal(err)
		}
		var history []porcupine.Operation
		for _, done := range told {
			history = append(history, porcupine.Operation{Input: done, Call: done.Begun, Return: done.Ended})
		}
		fmt.Println(porcupine.CheckOperationsTimeout(register, history, time.Minute))
	}
}
