;; Draws a history of `plimsoll-sim run --history FILE.edn` with the viewers that Maelstrom has from
;; Jepsen: a time line, latencies and rates. See docs/internals/verification.md#external-checkers.

(require '[clj-time.core :as time]
         '[clojure.edn :as edn]
         '[clojure.string :as string]
         '[jepsen.checker :as checker]
         '[jepsen.checker.timeline :as timeline]
         '[jepsen.history :as history]
         '[jepsen.store :as store])

(let [lines      (string/split-lines (slurp (first *command-line-args*)))
      operations (history/history (mapv edn/read-string lines))
      run        {:name "plimsoll", :start-time (time/now)}]
  (doseq [viewer [(timeline/html) (checker/latency-graph) (checker/rate-graph)]]
    (checker/check viewer run operations {}))
  (println (str (store/path run)))
  (System/exit 0))
