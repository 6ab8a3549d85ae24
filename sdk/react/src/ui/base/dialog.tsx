// Modal dialogs. The browser's own element traps the focus, and returns it.
import { type ComponentProps, type ReactElement, type ReactNode, type RefObject, useLayoutEffect, useRef, useState } from "react";
import { useUi } from "../context.js";
import { Button } from "./buttons.js";
import { classes } from "./dom.js";

interface ModalProps {
  label: string;
  className?: string;
  element: RefObject<HTMLDialogElement | null>;
  children: ReactNode;
}

export function Modal({ label, className, element, children }: ModalProps): ReactElement {
  const { showDialog } = useUi();
  useLayoutEffect(() => {
    if (!element.current?.open) element.current?.showModal();
  }, [element]);

  return (
    <dialog
      ref={element}
      className={classes("tc-dialog", className)}
      aria-label={label}
      // The event is late, so another dialog may have replaced this one.
      onClose={() => element.current && showDialog(undefined)}
      onMouseDown={(event) => {
        // The content fills the dialog, so only its backdrop is hit directly.
        if (event.target !== event.currentTarget) return;
        event.preventDefault();
        event.currentTarget.close();
      }}
    >
      {children}
    </dialog>
  );
}

export interface DialogProps<Result> {
  title: string;
  /** The label of the button that submits. Without it, the dialog only informs. */
  verb?: string;
  /** `field` gives a field's value by its name. The dialog stays open, with the error, until this succeeds. */
  onSubmit?: (field: (name: string) => string) => Result | Promise<Result>;
  /** Runs when the dialog has closed, so it may move the focus. */
  onDone?: (result: Result) => void;
  className?: string;
  children?: ReactNode;
}

/** A form for `showDialog`. */
export function Dialog<Result>({ title, verb, onSubmit, onDone, className, children }: DialogProps<Result>): ReactElement {
  const { texts } = useUi();
  const element = useRef<HTMLDialogElement>(null);
  const [isBusy, setBusy] = useState(false);
  const [error, setError] = useState<Error>();

  async function submit(form: FormData): Promise<void> {
    if (isBusy || !onSubmit) return;
    setBusy(true);
    try {
      const result = await onSubmit((name) => ((form.get(name) ?? "") as string).trim());
      element.current?.close();
      onDone?.(result);
    } catch (error) {
      setError(error as Error);
    }
    setBusy(false);
  }

  return (
    <Modal label={title} className={className} element={element}>
      <form
        onSubmit={(event) => {
          event.preventDefault();
          void submit(new FormData(event.currentTarget));
        }}
      >
        <h2><bdi>{title}</bdi></h2>
        {children}
        <p className="tc-failure" role="alert">{error && texts.error(error)}</p>
        <div className="tc-buttons">
          <Button onClick={() => element.current?.close()}>{verb ? texts.cancel : texts.close}</Button>
          {verb && <Button type="submit" className="tc-primary" aria-disabled={isBusy}>{verb}</Button>}
        </div>
      </form>
    </Modal>
  );
}

export function Field({ label, hint, ...input }: { label: string; hint?: string } & ComponentProps<"input">): ReactElement {
  if (input.type === "checkbox") return <label className="tc-choice"><input {...input} />{label}</label>;
  return <label className="tc-field">{label}<input dir="auto" autoComplete="off" autoCapitalize="off" {...input} /><small>{hint}</small></label>;
}
