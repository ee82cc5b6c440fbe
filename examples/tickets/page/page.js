/** @typedef {[number, {customer: string, receipt?: string | null}][]} Rows */
/** @typedef {{seats: number, cents: number, holds: Rows, tickets: Rows}} Hall */

/** @param {string} id */
const element = (id) => /** @type {HTMLElement} */ (document.getElementById(id));
/** @param {string} id */
const typed = (id) => /** @type {HTMLInputElement} */ (element(id)).value.trim();

/** @param {string} path @param {number} seat */
async function order(path, seat) {
  const body = JSON.stringify({ seat, customer: typed("customer"), voucher: typed("voucher") });
  const headers = { "content-type": "application/json" };
  const response = await fetch(path, { method: "POST", headers, body }).catch(() => null);
  element("answer").className = response?.ok ? "" : "refused";
  element("answer").textContent = response ? await response.text() : "the shop has not answered";
}

/** @param {number} seat */
function addButton(seat) {
  const button = document.createElement("button");
  button.onclick = () => order(button.className === "held" ? "buy" : "hold", seat);
  return element("seats").appendChild(button);
}

/** @param {Hall} hall */
function show(hall) {
  const [holds, tickets] = [new Map(hall.holds), new Map(hall.tickets)];
  element("price").textContent = `The next seat costs €${(hall.cents / 100).toFixed(2)}.`;
  for (let seat = 1; seat <= hall.seats; seat++) {
    const button = element("seats").children[seat - 1] ?? addButton(seat);
    const row = tickets.get(seat) ?? holds.get(seat);
    button.className = row?.receipt ? "sold" : tickets.has(seat) ? "paying" : row ? "held" : "free";
    button.textContent = row ? `${seat} ${button.className}\n${row.customer}` : `${seat}`;
  }
}

function follow() {
  const events = new EventSource("hall");
  events.addEventListener("message", (event) => show(JSON.parse(event.data)));
  events.addEventListener("error", () => {
    element("price").textContent = "Connecting…";
    // After an error status, the browser does not try again by itself.
    if (events.readyState === EventSource.CLOSED) setTimeout(follow, 1000);
  });
}

follow();
