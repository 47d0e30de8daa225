package main

import (
	"fmt"
	"slices"
	"time"
)

const fastAPIApp = `from fastapi import FastAPI
from pydantic import BaseModel

app = FastAPI()

class Item(BaseModel):
    name: str
    price: float

@app.post('/items')
def create(item: Item) -> Item:
    return item

@app.get('/')
def version():
    return %d
`

// measureFastAPIReload measures the median time from saving a FastAPI app to its new response.
func (b *benchEnv) measureFastAPIReload() error {
	save := func(version int) string { return b.writeFile("api/main.py", fmt.Sprintf(fastAPIApp, version)) }
	b.writeFile("api/requirements.txt", "fastapi==0.163.2\n")
	s, err := b.startDev(save(0))
	if err != nil {
		return err
	}
	defer s.stop()
	if err := waitForBody(s.httpURL, "0", time.Minute); err != nil {
		return err
	}
	var took []time.Duration
	for version := 1; version <= 5; version++ {
		time.Sleep(300 * time.Millisecond)
		start := time.Now()
		save(version)
		// Faster polling would keep the old revision busy and take CPU time from the start of the new one.
		if err := pollBody(s.httpURL, fmt.Sprint(version), time.Minute, 100*time.Millisecond); err != nil {
			return err
		}
		took = append(took, time.Since(start))
	}
	slices.Sort(took)
	printResult("fastapi_save_to_answer_ms", float64(took[len(took)/2].Milliseconds()), 0)
	return nil
}
