// The JSON that the console's server sends, as far as the type-checked scripts use it.

/** What `h` accepts as a child. */
export type Content = Node | string | number | false | null | undefined | Content[];

export type Sign = 'yes' | 'warn' | 'no' | 'open';
export type Health = 'healthy' | 'degraded' | 'failing';
export type Contact = 'responding' | 'rejected' | 'refused' | 'silent' | 'unknown';

/** What a URL fragment shows. `question` is sent to /ask repeatedly, and its response is passed to `draw`. */
export interface Page<Response = undefined> {
  name: string;
  question?: { ask: string; [parameter: string]: unknown };
  /** The least time between two requests. */
  intervalMs?: number;
  draw(view: View, response: Response): Content;
}

export interface View {
  at_ms: number;
  /** Never empty. */
  headlines: { sign: Sign; verdict: string; sentence: string }[];
  partitions: number;
  brokers: Broker[];
  status: Status | null;
  failover: { after_ms: number; text: string; waits: boolean }[];
  failover_id: number | null;
  failovers: { id: number; revision: number; title: string; kind: string; is_planned: boolean; began_ms: number; duration_ms: number }[];
  shop: object | null;
}

export interface Broker {
  id: number;
  state: 'running' | 'fenced' | 'down';
  since_ms?: number | null;
  cut_off?: boolean;
  address?: string | null;
  rack?: string | null;
  leads: number;
  follows: number;
  lacks: number;
  size_bytes?: number | null;
  bytes_per_s?: number | null;
  free_bytes?: number | null;
}

/** The document of `janus status -o json`. */
export interface Status {
  health: Health;
  reasons: { severity: Health; subject: string; summary: string; detail: string | null; advice: string | null }[];
  unchecked: { subject: string; summary: string; detail: string }[];
  cluster_id: string;
  mode: string | null;
  generation: number | null;
  controller: { id: number; epoch: number } | null;
  quorum: { epoch: number; committed_offset: number | null } | null;
  brokers: { id: number; state: string; contact: Contact; host: string; port: number; epoch: number | null }[];
  controllers: Controller[];
  zookeeper: { connect: string; servers: ZooKeeperServer[] } | null;
  unused_zookeeper: ZooKeeperServer[];
}

export interface Controller {
  id: number;
  role: 'active' | 'standby' | 'observer' | 'down';
  contact: Contact;
  member: boolean;
  voter: boolean | null;
  in_contact: boolean | null;
  log_end_offset: number | null;
  endpoint: string;
  pid: number | null;
}

export interface ZooKeeperServer {
  id: number;
  role: string;
  contact: Contact;
  endpoint: string;
  pid: number | null;
}

export interface Listing<Row> {
  at_ms: number;
  rows: Row[];
  matched: number;
  /** Null if nothing could be read. */
  total: number | null;
  gaps: { kind: 'denied' | 'disabled' | 'failed' | 'filtered'; message: string }[];
}
