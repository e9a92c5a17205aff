/** What a client knows of its set of shards: which cluster each one is, and where it runs. */

/** The least time between two fetches of the map. */
const REFETCH_PAUSE_MS = 500;

/**
 * @typedef {import("./connection.js").Connection} Connection
 *
 * @typedef {object} Route One cluster of the set. A shard that is replaced gets a new route.
 * @property {number} number
 * @property {string | null} clusterId null before the first HELLO, and empty until the set has formed
 * @property {number} generation how often the shard has been replaced
 * @property {string[]} addresses its members' client addresses, as last reported
 *
 * @typedef {(address: string, clusterId: string | null) => Promise<Connection | undefined>} Dial
 */

export class Routes {
  /** Empty for an unsharded cluster, and until the set has formed. */
  setId = "";
  /** By shard number. Empty before the first HELLO. @type {Route[]} */
  all = [];
  /** An endpoint has led to another cluster or set, and no node of this one has answered since. */
  leadsElsewhere = false;
  #turn = 0;
  #refetchAt = 0;
  #clock;
  #pinnedId;
  #onReplaced;

  /**
   * @param {string[]} endpoints @param {string | null} clusterId a cluster that the set must contain
   * @param {import("../clock.js").Clock} clock @param {(old: Route) => void} onReplaced
   */
  constructor(endpoints, clusterId, clock, onReplaced) {
    this.endpoints = endpoints;
    /** To whichever shard answers first. @type {Route} */
    this.first = { number: 0, clusterId, generation: 0, addresses: [] };
    this.#clock = clock;
    this.#pinnedId = clusterId;
    this.#onReplaced = onReplaced;
  }

  get isSharded() {
    return this.all.length > 1;
  }

  /**
   * Learn from a new connection for a route.
   *
   * @param {Route} route @param {Connection} connection
   * @returns {boolean} false if it leads to another cluster: two first connections can race
   */
  admit(route, { clusterId, set, nodes }) {
    if (this.all.length === 0) {
      Object.assign(route, { clusterId, number: set?.shard ?? 0 });
      this.all = Array.from({ length: set?.routes.length ?? 1 }, (_, number) =>
        number === route.number ? route : { number, clusterId: "", generation: 0, addresses: [] },
      );
    }
    if (clusterId !== route.clusterId) return false;
    this.leadsElsewhere = false;
    route.addresses = nodes.map(([, address]) => address);
    if (set) this.#learn(set);
    return true;
  }

  /**
   * Ask one more node for the map, because a shard cannot be reached. It may have moved or been
   * replaced. The endpoints and the other shards' nodes take turns.
   *
   * @param {Route} unreachable @param {Dial} dial
   */
  async refetch(unreachable, dial) {
    if (!this.isSharded || this.#clock.now() < this.#refetchAt) return;
    this.#refetchAt = this.#clock.now() + REFETCH_PAUSE_MS;
    const others = this.all.filter((route) => route !== unreachable && route.clusterId);
    const sources = [
      ...others.flatMap(({ addresses, clusterId }) =>
        addresses.map((address) => ({ address, clusterId })),
      ),
      ...this.endpoints.map((address) => ({ address, clusterId: null })),
    ];
    const { address, clusterId } = sources[this.#turn++ % sources.length];
    const connection = await dial(address, clusterId);
    if (!connection) return;
    connection.close("the map of shards was fetched");
    const setId = connection.set?.set_id;
    // A node that has no set yet may be about to replace one of its shards.
    if (this.setId && setId !== "") this.leadsElsewhere = setId !== this.setId;
    if (connection.set) this.#learn(connection.set);
  }

  /** @param {import("../wire/frames.js").ShardMap} set */
  #learn({ set_id: setId, routes }) {
    if (setId === "" || routes.length !== this.all.length) return;
    const forms = this.setId === "";
    const isPinned = this.#pinnedId === null || routes.some((r) => r.cluster_id === this.#pinnedId);
    if (forms ? !isPinned : setId !== this.setId) return;
    this.setId = setId;
    for (const [number, { cluster_id: clusterId, generation, addresses }] of routes.entries()) {
      const known = this.all[number];
      if (!forms && generation < known.generation) continue;
      if (clusterId === known.clusterId) Object.assign(known, { generation, addresses });
      // Of two replacements in one generation, the shards settle on the greater ID.
      else if (forms || generation > known.generation || clusterId > (known.clusterId ?? "")) {
        this.all[number] = { number, clusterId, generation, addresses };
        this.#onReplaced(known);
      }
    }
  }
}
